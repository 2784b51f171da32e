-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (n INT)
INSERT INTO t VALUES (1)
-- dump at the end of a large binlog file
INSERT INTO t VALUES (2)
-- follow from the dump or the beginning
