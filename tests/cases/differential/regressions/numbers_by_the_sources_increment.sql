-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE n (name VARCHAR(10) PRIMARY KEY)
INSERT INTO n VALUES ('a'),('b'),('c')
-- copy and follow
-- compare
SET auto_increment_increment=2
ALTER TABLE n ADD id INT NOT NULL AUTO_INCREMENT UNIQUE
