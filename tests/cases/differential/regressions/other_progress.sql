-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
CREATE TABLE dm_applier_progress (a INT)
-- copy and follow
-- compare
INSERT INTO dm_applier_progress VALUES (1)
