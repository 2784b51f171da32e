-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2), (3)
INSERT INTO child VALUES (1,1), (2,2), (3,3)
-- dump
DELETE FROM parent WHERE id = 1
CREATE TABLE parent_new LIKE parent
INSERT INTO parent_new SELECT * FROM parent
SET foreign_key_checks = 0
DROP TABLE parent
RENAME TABLE parent_new TO parent
SET foreign_key_checks = 1
-- follow from the dump or the beginning
