-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)
CREATE TABLE other (x INT)
-- dump
INSERT INTO t VALUES (1, 2, 3)
ALTER TABLE t CHANGE a b INT, CHANGE b a INT
CREATE TABLE fresh LIKE other
RENAME TABLE t TO former, fresh TO t
-- follow from the dump or the beginning
