-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (a INT)
-- copy and follow
-- compare
SET GLOBAL gtid_strict_mode = OFF
SET gtid_domain_id = 7, gtid_seq_no = 100
INSERT INTO t VALUES (1)
SET server_id = 9, gtid_seq_no = 50
INSERT INTO t VALUES (2)
-- compare
SET gtid_seq_no = 51
INSERT INTO t VALUES (3)
-- compare
-- kill the worker
INSERT INTO t VALUES (4)
