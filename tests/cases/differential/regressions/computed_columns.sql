-- mariadb-11.8 to mariadb-11.8
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, v INT AS (a + 1) VIRTUAL, s INT AS (a + 2) STORED, z INT, UNIQUE KEY (v))
CREATE TABLE bag (a INT, g BIGINT AS (a % 100 + 1) STORED, c TEXT)
CREATE TABLE long_key (c TEXT, a INT, UNIQUE KEY (c))
INSERT INTO t (id, a, z) VALUES (1, 1, 1), (2, 2, 2), (3, NULL, 3)
INSERT INTO bag (a, c) VALUES (1, 'a'), (2, 'b'), (2, 'b'), (3, NULL)
INSERT INTO long_key VALUES ('x', 1), ('y', 2), (NULL, 3)
-- copy and follow
-- compare
UPDATE t SET z = 7 WHERE id = 2
BEGIN
DELETE FROM t WHERE id = 1
INSERT INTO t (id, a) VALUES (5, 1)
UPDATE t SET a = 9 WHERE id = 5
INSERT INTO t (id, a) VALUES (6, 1)
UPDATE t SET a = NULL WHERE id = 6
COMMIT
REPLACE INTO t (id, a, z) VALUES (7, 9, 9), (2, 1, 1)
UPDATE bag SET c = 'x' WHERE a = 1
DELETE FROM bag WHERE a = 2 LIMIT 1
UPDATE long_key SET c = 'z' WHERE c = 'x'
UPDATE long_key SET c = 'x' WHERE c = 'y'
DELETE FROM long_key WHERE a = 3
ALTER TABLE bag ADD h INT AS (a + 1) VIRTUAL, ADD UNIQUE KEY (c(20))
UPDATE bag SET a = 8 WHERE a = 3
