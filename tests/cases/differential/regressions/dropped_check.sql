-- mariadb-10.11 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, CONSTRAINT positive CHECK (a > 0))
INSERT INTO t VALUES (1,1), (2,2)
-- dump
DELETE FROM t WHERE id = 1
ALTER TABLE t DROP CONSTRAINT positive
INSERT INTO t VALUES (3,0)
-- follow from the dump or the beginning
