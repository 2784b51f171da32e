-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2), (3), (4)
INSERT INTO child VALUES (1), (2), (3), (4)
-- dump
DELETE FROM parent WHERE id = 1
RENAME TABLE parent TO renamed
DELETE FROM renamed WHERE id = 2
ALTER TABLE renamed RENAME COLUMN id TO number
DELETE FROM renamed WHERE number = 3
ALTER TABLE child DROP FOREIGN KEY f
ALTER TABLE child ADD v INT
-- follow from the dump or the beginning
