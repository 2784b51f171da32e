-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, e ENUM('a', 'b'))
-- dump
INSERT INTO t VALUES (1, 'b')
ALTER TABLE t ADD COLUMN j JSON AFTER id
ALTER TABLE t CHANGE e c CHAR(12) CHARACTER SET greek
-- follow from the dump or the beginning
