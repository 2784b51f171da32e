-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
INSERT INTO t VALUES (1)
-- follow from a start time, with an empty meta
-- compare
-- on the target: DROP DATABASE app
-- follow from a start time, with an empty meta
