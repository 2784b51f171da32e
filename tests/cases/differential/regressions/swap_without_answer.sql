-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE a (id INT PRIMARY KEY)
CREATE TABLE b (id INT PRIMARY KEY)
CREATE TABLE parts (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 2
INSERT INTO a VALUES (2)
-- copy and follow
-- compare
-- lose the answer to the next DDL
RENAME TABLE a TO c, b TO a, c TO b
-- compare
-- lose the answer to the next DDL
ALTER TABLE parts EXCHANGE PARTITION p0 WITH TABLE b
