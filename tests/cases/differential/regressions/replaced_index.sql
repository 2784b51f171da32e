-- mariadb-10.11 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, KEY u (a))
INSERT INTO t VALUES (1,1,2)
-- dump
CREATE OR REPLACE UNIQUE INDEX u ON t (b)
-- follow from the dump or the beginning
-- compare
-- on the target: DO IF((SELECT CONCAT(column_name, non_unique) FROM information_schema.statistics WHERE table_schema='app' AND index_name='u') = 'b0', 1, (SELECT 1 UNION SELECT 2))
