-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)
INSERT INTO t VALUES (1,1,2)
-- dump
SET binlog_alter_two_phase=ON
INSERT INTO t VALUES (2,1,4)
ALTER TABLE t RENAME COLUMN a TO b, RENAME COLUMN b TO a
INSERT INTO t VALUES (3,5,6)
-- follow from the dump or the beginning
