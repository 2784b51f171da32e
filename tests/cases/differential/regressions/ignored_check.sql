-- mysql-5.7 to mysql-8.0
CREATE DATABASE app
USE app
-- copy and follow
-- compare
CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, a INT CHECK (a > 0), CONSTRAINT k CHECK (a <> 0))
ALTER TABLE t ADD CONSTRAINT l CHECK (id <> 0)
INSERT INTO t VALUES (1, 0)
