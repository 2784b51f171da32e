-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2), (3)
INSERT INTO child VALUES (1,1), (2,2), (3,3)
-- dump
CREATE TABLE IF NOT EXISTS child (id INT PRIMARY KEY, p INT)
-- follow from the dump or the beginning
-- compare
DELETE FROM parent WHERE id = 1
