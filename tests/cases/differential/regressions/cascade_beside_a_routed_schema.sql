-- mariadb-10.11 to mariadb-10.11
-- a second source
-- route: app to crm
-- route: far.t22 to crm.new_t22
CREATE DATABASE far
CREATE DATABASE app
-- follow from the dump or the beginning
-- compare
USE far
CREATE TABLE far.t21 (id INT PRIMARY KEY)
CREATE TABLE far.t22 (id INT PRIMARY KEY, p INT)
ALTER TABLE far.t22 ADD FOREIGN KEY (p) REFERENCES far.t21 (id) ON DELETE CASCADE
INSERT INTO far.t21 VALUES (1), (2)
INSERT INTO far.t22 VALUES (1, 1), (2, 2)
DELETE FROM far.t21 WHERE id = 1
