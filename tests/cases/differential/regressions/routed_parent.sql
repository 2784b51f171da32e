-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
-- route: app to shop
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (p INT, FOREIGN KEY (p) REFERENCES parent (id))
-- copy and follow
-- compare
CREATE TABLE later (p INT, FOREIGN KEY (p) REFERENCES app.parent (id))
