-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)
CREATE TABLE other (id INT PRIMARY KEY)
INSERT INTO parent VALUES (1), (2)
INSERT INTO child VALUES (1), (2)
-- dump
ALTER TABLE other ADD v INT, RENAME TO renamed
RENAME TABLE renamed TO other
DELETE FROM parent WHERE id = 1
-- follow from the dump or the beginning
