-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
-- a second source
-- route: far to app
-- route: app.orders_* to app.orders
-- route: far.orders_* to app.orders
CREATE DATABASE far
CREATE TABLE own (a INT PRIMARY KEY)
CREATE TABLE orders_1 LIKE own
CREATE TABLE far.orders_2 LIKE own
INSERT INTO own VALUES (1)
INSERT INTO far.orders_2 VALUES (2)
-- copy and follow
-- compare
TRUNCATE own
ALTER TABLE own ADD b INT
TRUNCATE orders_1
CREATE TABLE orders_3 LIKE orders_1
INSERT INTO orders_3 VALUES (3)
