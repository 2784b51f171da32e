-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
SET default_storage_engine=MyISAM
-- copy and follow
-- compare
CREATE TABLE t (a INT PRIMARY KEY)
INSERT INTO t VALUES (3),(2),(1)
ALTER TABLE t ADD id INT NOT NULL AUTO_INCREMENT UNIQUE
