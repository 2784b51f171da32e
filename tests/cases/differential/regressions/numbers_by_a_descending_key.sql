-- mysql-5.7 to mysql-8.0
CREATE DATABASE app
USE app
-- copy and follow
-- compare
CREATE TABLE u (a INT, b INT, PRIMARY KEY (a DESC))
INSERT INTO u VALUES (1,1),(2,2),(3,3)
ALTER TABLE u ADD id INT NOT NULL AUTO_INCREMENT, ADD KEY (id)
