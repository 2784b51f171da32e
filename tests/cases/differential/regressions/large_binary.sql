-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
-- on the target: SET GLOBAL max_allowed_packet = 2097152
CREATE TABLE t (id INT PRIMARY KEY, b LONGBLOB)
INSERT INTO t VALUES (1, REPEAT(x'fe', 1200000))
-- copy and follow
-- compare
INSERT INTO t VALUES (2, REPEAT(x'fd', 1200000))
-- compare
-- on the target: SET GLOBAL max_allowed_packet = DEFAULT
