-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, d DATE)
INSERT INTO t VALUES (1, '2021-01-01')
-- copy and follow
-- compare
SET default_week_format = 3
ALTER TABLE t ADD w INT DEFAULT (WEEK(d))
