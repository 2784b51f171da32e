-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (p INT)
INSERT INTO parent VALUES (1), (2)
-- dump
DELETE FROM parent WHERE id = 1
DROP TABLE child
CREATE TABLE child (p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
-- follow from the dump or the beginning
