-- mysql-9.7 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, e ENUM('x'), j JSON, g POINT, b BLOB, k CHAR(2), a TEXT CHARSET utf16, c VARCHAR(9) CHARSET cp1251) CHARSET latin1
-- dump
-- on the target: ALTER TABLE app.t MODIFY a TEXT CHARSET utf8mb4, MODIFY c VARCHAR(9) CHARSET utf8mb4
INSERT INTO t VALUES (1, 'x', '1', NULL, 'b', 'k', '中', 'Ё')
ALTER TABLE t MODIFY a TEXT CHARSET utf8mb4, MODIFY c VARCHAR(9) CHARSET utf8mb4
-- follow from the dump or the beginning
