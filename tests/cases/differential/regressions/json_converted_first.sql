-- mysql-8.0 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, j JSON, v VARCHAR(9))
INSERT INTO t VALUES (1, '["ж"]', 'ü')
-- dump
ALTER TABLE t CONVERT TO CHARSET latin1
INSERT INTO t VALUES (2, '["ж"]', 'ü')
-- follow from the dump or the beginning
