-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT NOT NULL) ENGINE=MyISAM
INSERT INTO t VALUES (1),(2),(3),(4)
DELETE FROM t WHERE a = 1
-- copy and follow
-- compare
INSERT INTO t VALUES (9)
SET binlog_alter_two_phase=1
ALTER TABLE t ADD id INT NOT NULL AUTO_INCREMENT PRIMARY KEY
RENAME TABLE t TO u
-- kill the worker
