-- mysql-8.0 to mysql-8.0
CREATE DATABASE app
USE app
SET sql_mode = 'STRICT_ALL_TABLES'
CREATE TABLE t (a INT PRIMARY KEY, b INT) ENGINE=MyISAM
INSERT INTO t VALUES (5,1),(0,2)
-- copy and follow
-- compare
ALTER TABLE t MODIFY a INT NOT NULL AUTO_INCREMENT
-- the task stops: 60501
-- on the target: UPDATE app.t SET a = 6 WHERE a = 0
-- resume
