-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app CHARSET cp1251
USE app
CREATE TABLE first (id INT PRIMARY KEY)
-- dump
CREATE TABLE t (id INT PRIMARY KEY, v TEXT)
INSERT INTO t VALUES (1, 'Київ')
ALTER DATABASE app CHARSET latin1
RENAME TABLE t TO u
-- follow from the dump or the beginning
