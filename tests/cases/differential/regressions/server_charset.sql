-- mariadb-10.11 to mariadb-10.11
SET collation_server = cp1251_bin
CREATE DATABASE app
USE app
CREATE TABLE t (k VARCHAR(9) PRIMARY KEY)
INSERT INTO t VALUES ('a'), ('A'), ('ж')
-- follow from the dump or the beginning
