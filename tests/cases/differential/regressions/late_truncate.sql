-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT PRIMARY KEY)
INSERT INTO t VALUES (1)
-- copy and follow
-- compare
-- freeze the worker before its next DDL
TRUNCATE t
INSERT INTO t VALUES (2)
-- compare
-- thaw the worker
