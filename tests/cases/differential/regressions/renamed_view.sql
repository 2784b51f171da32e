-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
CREATE VIEW v AS SELECT * FROM t
-- copy and follow
-- compare
RENAME TABLE v TO w, t TO u
