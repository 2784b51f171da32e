-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE one (p INT)
CREATE TABLE two (p INT)
-- copy and follow
-- compare
ALTER TABLE one ADD CONSTRAINT of_one FOREIGN KEY parent (p) REFERENCES parent (id)
ALTER TABLE two ADD CONSTRAINT of_two FOREIGN KEY parent (p) REFERENCES parent (id)
