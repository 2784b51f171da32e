-- mariadb-10.11 to tidb
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE other (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
-- copy and follow
-- compare
RENAME TABLE parent TO free, other TO parent, free TO other
