-- mariadb-10.11 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1), (2), (3)
INSERT INTO child VALUES (1,1), (2,2), (3,3)
-- copy and follow
-- compare
RENAME TABLE IF EXISTS old_child TO child
ALTER TABLE IF EXISTS old_child ADD a INT
ALTER TABLE IF EXISTS child ADD a INT
RENAME TABLE IF EXISTS gone TO away, child TO kid
DELETE FROM parent WHERE id = 1
