-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE late (id INT PRIMARY KEY, up INT REFERENCES parent (id) ON DELETE CASCADE)
CREATE TABLE late_child (id INT PRIMARY KEY, up INT REFERENCES late (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1)
INSERT INTO late VALUES (1, 1)
INSERT INTO late_child VALUES (1, 1)
-- copy all tables but `late`, and die
DELETE FROM parent
INSERT INTO parent VALUES (1)
INSERT INTO late VALUES (2, 1)
-- copy and follow
