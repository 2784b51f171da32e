-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE implicit (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id))
CREATE TABLE explicit (id INT PRIMARY KEY, p INT, KEY (p), FOREIGN KEY (p) REFERENCES parent (id))
INSERT INTO parent VALUES (1)
-- copy and follow
-- compare
ALTER TABLE implicit ADD UNIQUE (p)
ALTER TABLE explicit ADD UNIQUE (p)
ALTER TABLE implicit DROP KEY p, ADD KEY k (p)
ALTER TABLE explicit DROP KEY p_2
INSERT INTO implicit VALUES (1, 1), (2, 1)
INSERT INTO explicit VALUES (1, 1), (2, 1)
