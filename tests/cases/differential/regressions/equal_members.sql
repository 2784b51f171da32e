-- mysql-8.0 to mysql-9.7
SET sql_mode = ''
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, e ENUM('b','a','ä'))
INSERT INTO t VALUES (1, 3)
-- copy and follow
-- compare
ALTER TABLE t ADD s SET('b','a','ä')
INSERT INTO t VALUES (2, 2, 4)
