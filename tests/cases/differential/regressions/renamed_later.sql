-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9)) CHARSET latin1
-- dump
-- on the target: ALTER TABLE app.t CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_bin
INSERT INTO t VALUES (1, 'Ã¼')
RENAME TABLE t TO u
ALTER TABLE u ADD w VARCHAR(9)
INSERT INTO u VALUES (2, 'x', 'Ã¼')
-- follow from the dump or the beginning
