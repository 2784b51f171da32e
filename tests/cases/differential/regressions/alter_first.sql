-- mariadb-10.11 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT)
INSERT INTO t VALUES (1, 1), (2, 1)
-- dump
ALTER IGNORE TABLE t ADD UNIQUE (a)
INSERT INTO t VALUES (3, 3)
-- follow from the dump or the beginning
