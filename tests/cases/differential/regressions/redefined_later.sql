-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, a TEXT CHARSET utf8mb4, b BLOB, c VARCHAR(9) CHARSET cp1251, n INT UNSIGNED) CHARSET latin1
-- dump
INSERT INTO t VALUES (1, 'Zürich', x'80ff', 'c', 3000000000), (2, 'a', 'b', 'Ё', 1)
UPDATE t SET n = 5 WHERE id = 1
ALTER TABLE t MODIFY a TEXT, MODIFY b TEXT, MODIFY n INT
DELETE FROM t WHERE id = 2
ALTER TABLE t MODIFY c VARCHAR(9)
-- follow from the dump or the beginning
