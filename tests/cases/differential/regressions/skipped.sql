-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT)
-- copy and follow
INSERT INTO t VALUES (1, 1, 2)
-- compare
-- on the target: ALTER TABLE app.t MODIFY a INT AFTER b, ADD KEY by_a (a)
ALTER TABLE t MODIFY a INT AFTER b, ADD KEY by_a (a)
INSERT INTO t VALUES (2, 3, 4)
-- the task stops: 10006
-- skip the DDL
