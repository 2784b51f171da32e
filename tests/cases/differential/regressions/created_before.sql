-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)
-- dump
CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, b INT, a INT)
INSERT INTO t VALUES (1, 2, 3)
-- follow from the dump or the beginning
