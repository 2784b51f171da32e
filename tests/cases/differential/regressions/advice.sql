-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(9) CHARSET utf8mb4)
-- copy and follow
-- compare
-- on the target: ALTER TABLE app.t MODIFY v VARCHAR(9) CHARSET latin1
INSERT INTO t VALUES (1, '北京')
-- the task stops: 10006
-- the error advises: give it the source's type and charset
-- on the target: ALTER TABLE app.t MODIFY v VARCHAR(9) CHARSET utf8mb4
-- resume
-- compare
-- on the target: RENAME TABLE app.t TO app.gone
INSERT INTO t VALUES (2, 'a')
-- the task stops: 10006
-- the error advises: Bring it back under this name
-- on the target: RENAME TABLE app.gone TO app.t
-- resume
