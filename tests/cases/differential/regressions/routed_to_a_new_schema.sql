-- mariadb-10.11 to mariadb-10.11
-- route: app.t to one.t
-- route: app.u to two.u
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
RENAME TABLE t TO u
INSERT INTO u VALUES (1)
-- follow from the dump or the beginning
