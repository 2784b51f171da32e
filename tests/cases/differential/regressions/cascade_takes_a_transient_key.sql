-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE projects (tenant INT, id INT, PRIMARY KEY (tenant, id))
CREATE TABLE tasks (tenant INT, id INT, project INT, PRIMARY KEY (tenant, id), FOREIGN KEY (tenant, project) REFERENCES projects (tenant, id) ON UPDATE CASCADE)
INSERT INTO projects VALUES (1, 10), (2, 20), (3, 30)
INSERT INTO tasks VALUES (1, 7, 10)
-- copy and follow
-- compare
DELETE FROM projects WHERE id = 30
BEGIN
INSERT INTO tasks VALUES (2, 7, 20)
DELETE FROM tasks WHERE tenant = 2
UPDATE projects SET tenant = 2 WHERE id = 10
COMMIT
