-- mysql-5.7 to mysql-8.0
CREATE DATABASE app
USE app
CREATE TABLE old (id INT PRIMARY KEY, rank INT)
-- copy and follow
-- compare
CREATE TABLE groups (id INT PRIMARY KEY, rank INT, lead INT, window INT)
INSERT INTO groups VALUES (1, 2, 3, 4)
ALTER TABLE groups ADD cube INT
INSERT INTO groups VALUES (2, 2, 3, 4, 5)
