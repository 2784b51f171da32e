-- mariadb-10.11 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2), (3)
INSERT INTO child VALUES (1,1), (2,2), (3,3)
-- dump
DELETE FROM parent WHERE id = 1
SET sql_if_exists = 1
RENAME TABLE old_child TO child
ALTER TABLE gone ADD a INT
ALTER TABLE child ADD a INT
DELETE FROM parent WHERE id = 2
-- follow from the dump or the beginning
