-- mysql-5.7 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (j JSON)
INSERT INTO t VALUES ('[1.0, -0.0, "ä\\"2"]'), ('[1.0, -0.0, "ä\\"2.0"]'), ('[15]'), ('[1.05]')
-- copy and follow
-- compare
DELETE FROM t WHERE j LIKE '%2.0%' OR j LIKE '%1.05%'
