-- mariadb-10.11 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
INSERT INTO parent VALUES (0)
CREATE TABLE t (a INT, CHECK (a > 0))
CREATE TABLE u (a INT, CHECK (a > 1))
-- copy and follow
-- compare
CREATE TABLE v (a INT, CONSTRAINT positive CHECK (a > 0))
CREATE TABLE w (a INT, CONSTRAINT positive CHECK (a > 0), FOREIGN KEY (a) REFERENCES parent (id))
ALTER TABLE u ADD CONSTRAINT positive CHECK (a > 0)
ALTER TABLE w DROP CONSTRAINT positive
-- the task stops: 10006
-- replace the DDL: ALTER TABLE app.w DROP CHECK w_chk_1
INSERT INTO w VALUES (0)
