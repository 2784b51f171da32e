-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (p INT)
INSERT INTO parent VALUES (1), (2)
-- dump
DELETE FROM parent WHERE id = 1
ALTER TABLE child ADD CONSTRAINT k FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE
ALTER TABLE child DROP FOREIGN KEY k
-- follow from the dump or the beginning
