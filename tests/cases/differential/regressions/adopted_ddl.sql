-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, v INT)
-- copy and follow
-- compare
-- begin a transaction on the target: SELECT * FROM app.t
ALTER TABLE t ADD INDEX (v)
INSERT INTO t VALUES (1, 1)
-- wait until the DDL runs
-- move to another worker
-- wait until the DDL runs
-- end the transaction on the target
-- compare
-- the target has counted at most: 1 Com_alter_table
