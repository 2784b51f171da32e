-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, k VARCHAR(20) CHARSET utf8mb4 UNIQUE)
INSERT INTO t SELECT seq, CONCAT('北京', seq) FROM seq_1_to_1000
-- copy and follow
-- compare
BEGIN
FOR n IN 1..1000 DO DELETE FROM t WHERE id = n; INSERT INTO t VALUES (-n, CONCAT('Москва', n)); END FOR
COMMIT
-- compare
-- the target has counted at most: 100 Com_insert
