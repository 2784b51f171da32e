SET GLOBAL max_allowed_packet = 67108864
CREATE DATABASE one
CREATE DATABASE two
CREATE DATABASE private
CREATE USER app
GRANT ALL ON one.* TO app
GRANT ALL ON two.* TO app
CREATE ROLE reader
GRANT SELECT ON private.* TO reader
GRANT reader TO app
CREATE TABLE private.t (n INT)
CREATE TABLE one.t (id INT PRIMARY KEY, name TEXT)
CREATE TABLE two.t LIKE one.t
CREATE TABLE one.numbers (n INT PRIMARY KEY)
CREATE TABLE one.counted (id INT PRIMARY KEY AUTO_INCREMENT)
CREATE TABLE one.watched (n INT)
INSERT INTO one.t VALUES (1, 'first')
INSERT INTO two.t VALUES (2, 'second')
INSERT INTO one.numbers VALUES (1), (2), (3)
-- TiDB has no stored programs.
CREATE PROCEDURE one.inner_one() BEGIN DECLARE port, n INT; SET port = 1, n = 2; SET @from_procedure = 'set', group_concat_max_len = 4321; END
CREATE PROCEDURE one.outer_one() CALL inner_one
CREATE PROCEDURE one.answers() BEGIN SELECT 'the first' a; SELECT 'the second' b; END
CREATE PROCEDURE one.gives_up() BEGIN ROLLBACK; SIGNAL SQLSTATE '40001'; END
CREATE PROCEDURE one.quotes() BEGIN DO 'it''s'; SET @between = 1; DO 'it\'s', '\\'; SET @after = 2; END
CREATE PROCEDURE two.collects() CREATE TEMPORARY TABLE collected (id INT)
CREATE FUNCTION one.writes() RETURNS INT DETERMINISTIC BEGIN INSERT INTO numbers VALUES (9); RETURN 1; END
CREATE FUNCTION one.locks() RETURNS INT DETERMINISTIC RETURN GET_LOCK('view', 60)
CREATE VIEW one.locking AS SELECT one.locks() l
CREATE TRIGGER one.remembers BEFORE INSERT ON one.watched FOR EACH ROW SET NEW.n = NEW.n + 1, @from_trigger = NEW.n
