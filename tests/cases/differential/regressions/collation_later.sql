-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(20)) CHARSET utf8mb3 COLLATE utf8mb3_general_ci
CREATE TABLE u (id INT PRIMARY KEY, v VARCHAR(20)) CHARSET latin1
-- dump
INSERT INTO t VALUES (1, 'Zürich')
INSERT INTO u VALUES (1, 'Zürich')
ALTER TABLE t MODIFY v VARCHAR(20) COLLATE utf8mb3_bin
ALTER TABLE u MODIFY v VARCHAR(20) COMMENT 'the city'
-- follow from the dump or the beginning
