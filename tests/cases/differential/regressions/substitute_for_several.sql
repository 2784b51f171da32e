-- mariadb-10.11 to mysql-8.0
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9) COLLATE utf16_nopad_bin) CHARSET utf8mb4
-- dump
INSERT INTO t VALUES (1, 'abc')
ALTER TABLE t MODIFY v VARCHAR(20)
-- follow from the dump or the beginning
-- the task stops: 36027
-- on the target: ALTER TABLE app.t MODIFY v VARCHAR(9) CHARSET utf16
-- resume
