-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2), (3)
INSERT INTO child VALUES (1,1), (2,2), (3,3)
-- dump
SET binlog_alter_two_phase=ON
DELETE FROM parent WHERE id = 1
ALTER TABLE child ADD CONSTRAINT g FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE
-- follow from the dump or the beginning
