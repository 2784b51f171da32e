-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
-- dump
-- on the target: CREATE TRIGGER app.again BEFORE INSERT ON app.t FOR EACH ROW SET NEW.a = NEW.a + 1
INSERT INTO t VALUES (1)
-- follow from the dump or the beginning
-- the task stops: 60055
-- on the target: DROP TRIGGER app.again
-- resume
