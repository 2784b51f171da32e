-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
-- route: app.out* to app.t
CREATE TABLE out1 (a INT PRIMARY KEY)
INSERT INTO out1 VALUES (1)
-- dump
DROP TABLE out1
CREATE TABLE out2 (a INT PRIMARY KEY)
INSERT INTO out2 VALUES (2)
-- follow from the dump or the beginning
