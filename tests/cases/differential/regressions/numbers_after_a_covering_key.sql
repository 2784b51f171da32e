-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE user_role (user_id INT NOT NULL, role_id INT NOT NULL, KEY (user_id, role_id))
INSERT INTO user_role VALUES (3,1),(1,2),(2,1)
-- copy and follow
-- compare
ALTER TABLE user_role ADD id INT NOT NULL AUTO_INCREMENT, ADD PRIMARY KEY (id)
