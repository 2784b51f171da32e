-- mysql-8.0 to mariadb-10.11
CREATE DATABASE app COLLATE utf8mb4_0900_ai_ci
USE app
CREATE TABLE parent (k VARCHAR(9) PRIMARY KEY, v VARCHAR(9), note TEXT, FULLTEXT (k, note))
INSERT INTO parent (k, v) VALUES ('ა', 'เก'), ('a', 'a'), ('a ', 'a ')
-- copy and follow
-- compare
CREATE UNIQUE INDEX v ON parent (v)
CREATE TABLE child (id INT PRIMARY KEY, k VARCHAR(9), KEY (k))
INSERT INTO child VALUES (1, 'A'), (2, 'a ')
ALTER TABLE child ADD FOREIGN KEY (k) REFERENCES parent (k) ON DELETE CASCADE
DELETE FROM parent WHERE k = 'a'
CREATE TABLE t (k VARCHAR(9) PRIMARY KEY, v VARCHAR(9), is_a INT AS (v = 'a')) COLLATE utf8mb4_bin
INSERT INTO t (k, v) VALUES ('ა', 'A'), ('b', 'b')
ALTER TABLE t CONVERT TO CHARSET utf8mb4 COLLATE utf8mb4_0900_ai_ci
