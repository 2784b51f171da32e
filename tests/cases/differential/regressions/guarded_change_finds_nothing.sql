-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, q INT, CONSTRAINT f FOREIGN KEY (q) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2)
INSERT INTO child VALUES (1,1,2), (2,2,1)
-- dump
DELETE FROM parent WHERE id = 1
ALTER TABLE child CHANGE IF EXISTS old_q q INT
-- follow from the dump or the beginning
