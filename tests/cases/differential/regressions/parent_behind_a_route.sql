-- mariadb-10.11 to mariadb-10.11
-- route: crm to app
-- route: crm.child to moved.new_child
CREATE DATABASE app
CREATE DATABASE crm
CREATE TABLE crm.parent (id INT PRIMARY KEY)
CREATE TABLE crm.child (p INT, CONSTRAINT f FOREIGN KEY (p) REFERENCES crm.parent (id) ON DELETE CASCADE)
INSERT INTO crm.parent VALUES (1), (2)
INSERT INTO crm.child VALUES (1), (2)
-- dump
DELETE FROM crm.parent WHERE id = 1
ALTER TABLE crm.child DROP FOREIGN KEY f
-- follow from the dump or the beginning
