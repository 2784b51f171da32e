-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (v INT)
-- copy and follow
-- compare
-- on the target: ALTER TABLE app.t ADD id INT
ALTER TABLE t ADD id INT NOT NULL AUTO_INCREMENT, ADD PRIMARY KEY (id)
INSERT INTO t (v) VALUES (1)
-- the task stops: 10006
-- replace the DDL: ALTER TABLE t MODIFY id INT NOT NULL AUTO_INCREMENT, ADD PRIMARY KEY (id)
