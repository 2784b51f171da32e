-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, e ENUM('b','c'), a INT, b INT)
INSERT INTO t VALUES (1, 'b', 1, 2)
-- dump
INSERT INTO t VALUES (2, 'b', 1, 2)
ALTER TABLE t MODIFY a INT AFTER b
INSERT INTO t VALUES (3, 'b', 2, 1)
ALTER TABLE t MODIFY e ENUM('a','b','c')
INSERT INTO t VALUES (4, 'b', 2, 1)
-- follow from the dump or the beginning
