-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
INSERT INTO t VALUES (1),(2),(1),(3),(4)
-- copy and follow
-- compare
SET @n = 0
DELETE FROM t WHERE a = 1 AND (@n := @n + 1) = 2
ALTER TABLE t ADD id INT NOT NULL AUTO_INCREMENT, ADD PRIMARY KEY (id)
RENAME TABLE t TO u
ALTER TABLE u ADD b INT
UPDATE u SET b = 1 WHERE id = 1
INSERT INTO u (a) VALUES (5)
-- kill the worker
