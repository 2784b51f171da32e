-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, first_name VARCHAR(20), last_name VARCHAR(20), note TEXT) CHARSET=utf8mb3
INSERT INTO t VALUES (1,'Ada','Lovelace','x')
-- copy and follow
-- compare
ALTER TABLE t CONVERT TO CHARACTER SET utf8mb4
INSERT INTO t VALUES (2,'Grace','Hopper','y')
ALTER TABLE t MODIFY last_name VARCHAR(20) AFTER id
