-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 1
CREATE TABLE late (id INT PRIMARY KEY)
INSERT INTO t VALUES (1)
INSERT INTO late VALUES (2)
-- copy all tables but `late`, and die
ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE late
-- copy and follow
-- the task stops: 60030
-- on the target: UPDATE app.t SET id = 2
-- skip the DDL
