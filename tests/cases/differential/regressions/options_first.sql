-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY) CHARSET=latin1
-- copy and follow
-- compare
ALTER TABLE t ADD COLUMN city VARCHAR(20), DEFAULT CHARSET=utf8mb4
INSERT INTO t VALUES (1,'Zürich')
