-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
-- copy and follow
-- compare
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE kept (p INT, FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
SET default_storage_engine = MyISAM
CREATE TABLE child (p INT, CONSTRAINT k FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
CREATE TABLE converted (p INT, CONSTRAINT l FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE)
ALTER TABLE converted ENGINE=InnoDB
SET default_storage_engine = Aria
CREATE TABLE altered (p INT)
ALTER TABLE altered ADD CONSTRAINT m FOREIGN KEY (p) REFERENCES parent (id) ON DELETE CASCADE
SET default_storage_engine = InnoDB
INSERT INTO parent VALUES (1), (2)
INSERT INTO kept VALUES (1), (2)
INSERT INTO child VALUES (1), (2)
INSERT INTO converted VALUES (1), (2)
INSERT INTO altered VALUES (1), (2)
DELETE FROM parent WHERE id = 1
