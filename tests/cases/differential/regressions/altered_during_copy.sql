-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE early (a INT PRIMARY KEY)
CREATE TABLE late (a INT PRIMARY KEY)
INSERT INTO late VALUES (1)
-- copy all tables but `late`, and die
ALTER TABLE late ADD b INT DEFAULT 7
-- copy and follow
