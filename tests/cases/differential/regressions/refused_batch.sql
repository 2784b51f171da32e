-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, e ENUM('a'), v CHAR(1) CHARSET utf8mb4)
-- dump
-- on the target: ALTER TABLE app.t MODIFY v CHAR(1) CHARSET latin1
-- follow from the dump or the beginning
INSERT INTO t VALUES (1, 'none', 'a'), (2, 'a', 'ä')
