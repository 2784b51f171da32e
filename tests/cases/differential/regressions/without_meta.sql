-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
INSERT INTO t VALUES (1)
FLUSH BINARY LOGS
-- follow without meta
