-- mariadb-10.11 to tidb
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, n INT(5) ZEROFILL)
INSERT INTO t VALUES (1, 27)
-- copy and follow
-- compare
ALTER TABLE t MODIFY n VARCHAR(30)
