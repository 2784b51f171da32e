-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE parent (id INT PRIMARY KEY)
CREATE TABLE child (id INT PRIMARY KEY, up INT REFERENCES parent (id) ON DELETE CASCADE)
INSERT INTO parent VALUES (1)
-- copy and follow
-- compare
-- on the target: CREATE TRIGGER app.slow BEFORE DELETE ON app.parent FOR EACH ROW DO SLEEP(2)
INSERT INTO parent VALUES (2)
INSERT INTO child VALUES (1, 1)
-- compare
DELETE FROM parent WHERE id = 1
DO SLEEP(0.5)
INSERT INTO parent VALUES (1)
INSERT INTO child SELECT seq, 1 FROM seq_2_to_200
