-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, c CHAR(12)) CHARSET utf8mb4
INSERT INTO t VALUES (1, 'k6'), (2, '')
-- copy and follow
-- compare
SET sql_mode = 'PAD_CHAR_TO_FULL_LENGTH'
ALTER TABLE t MODIFY c VARCHAR(40)
