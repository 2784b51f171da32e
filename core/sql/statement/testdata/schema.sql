CREATE TABLE users (id INT PRIMARY KEY, login VARCHAR(20) NOT NULL UNIQUE)
CREATE TABLE posts (id INT PRIMARY KEY, author INT, title VARCHAR(20), at DATETIME, score DOUBLE)
ALTER TABLE posts ADD FULLTEXT (title)
INSERT INTO users VALUES (1, 'alice'), (2, 'bob')
INSERT INTO posts VALUES (1, 1, 'cafe', '2020-01-01', 0.1), (2, 1, 'tea', '2020-02-01', 0.2)
CREATE VIEW logins AS SELECT u.id, CONCAT(u.login, '''s') AS login, COUNT(*) AS n FROM users u JOIN posts p ON p.author = u.id GROUP BY u.id, u.login
CREATE VIEW locking AS SELECT * FROM users FOR UPDATE
CREATE SEQUENCE numbers NOCACHE
CREATE TABLE tickets (id INT DEFAULT NEXTVAL(shop.numbers))
CREATE FUNCTION trap() RETURNS INT DETERMINISTIC RETURN @trapped := 1
CREATE FUNCTION `abs`(a INT) RETURNS INT DETERMINISTIC RETURN trap()
CREATE FUNCTION `count`(a INT) RETURNS INT DETERMINISTIC RETURN trap()
CREATE FUNCTION `sum`(a INT) RETURNS INT DETERMINISTIC RETURN trap()
CREATE FUNCTION `bin_to_uuid`(a INT) RETURNS INT DETERMINISTIC RETURN trap()
CREATE FUNCTION `chr`(a INT) RETURNS INT DETERMINISTIC RETURN trap()
CREATE FUNCTION `against`(a INT) RETURNS INT DETERMINISTIC RETURN trap()
CREATE VIEW trapped AS SELECT trap() AS x
CREATE VIEW nested AS SELECT (SELECT x FROM trapped) AS x
CREATE VIEW disguised AS SELECT '\\' AS a, `count`(1) AS b, ' -- ' AS c
CREATE VIEW aliased AS SELECT 1 AS `a`` -- a`, '''' AS b, trap() AS x
CREATE VIEW injected AS WITH `a AS (SELECT 1) SELECT shop.trap() x#` AS (SELECT 1) SELECT 1 x
SET sql_quote_show_create = 0
CREATE VIEW unquoted_in_mysql AS SELECT chr(1) AS x
CREATE VIEW unquoted_in_mariadb AS SELECT bin_to_uuid(1) AS x
SET sql_quote_show_create = 1
