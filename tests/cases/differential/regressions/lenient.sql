-- mysql-8.0 to mysql-9.7
SET sql_mode = 'ALLOW_INVALID_DATES'
CREATE DATABASE app
USE app
CREATE TABLE t (a INT PRIMARY KEY, e ENUM('x'), d DATE)
INSERT INTO t VALUES (1, '', '2021-02-30')
-- copy and follow
-- compare
INSERT INTO t VALUES (2, '', '2021-02-30')
