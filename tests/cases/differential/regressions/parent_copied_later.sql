-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE late (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, up INT REFERENCES late (id) ON DELETE CASCADE)
INSERT INTO late VALUES (1), (2)
INSERT INTO child VALUES (1, 1), (2, 2)
-- copy all tables but `late`, and die
DELETE FROM late WHERE id = 1
-- copy and follow
