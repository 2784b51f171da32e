-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
-- copy and follow
INSERT INTO t VALUES (1)
-- compare
-- back up the target
INSERT INTO t VALUES (2)
-- compare
-- restore the target
