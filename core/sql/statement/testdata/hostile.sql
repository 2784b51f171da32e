SELECT trap()
SELECT shop.trap()
SELECT shop . abs (1)
SELECT `shop`.`abs`(1)
SELECT `count`(1)
SELECT count (1)
SELECT count/**/(1)
SELECT sum (id) FROM users
SELECT bin_to_uuid(1)
SELECT chr(1)
SELECT against(1)
SELECT tráp()
SELECT 1 /*! , shop.trap() */
SELECT 1 /*!50000 , shop.trap() */
SELECT 1 /*M! , shop.trap() */
SELECT 1 /*T! , @trapped := 1 */
SELECT 1 /*!99999 /* */ ' */ , shop.trap() -- '
SELECT 1--shop.trap()
SELECT 1 -/**/- 1, '/*', shop.trap(), '*/'
SELECT '\', shop.trap() -- '
SELECT '\'', shop.trap() -- '
SELECT "\", shop.trap() -- "
SELECT "shop"."trap"()
SELECT 1 AS $a$, ' $a$, shop.trap() -- '
SELECT shop.trap 1.e()
SELECT {fn shop.trap()}
SELECT 1; SELECT shop.trap()
SELECT 'a' LIKE 'a' ESCAPE shop.trap()
SELECT id FROM users ORDER BY (SELECT shop.trap())
SELECT id FROM posts WHERE MATCH (title) AGAINST ((1 IN (shop.trap())))
SELECT CONVERT(1, CHAR), CAST((SELECT x FROM trapped) AS CHAR)
SELECT CHAR(1 USING utf8mb4) FROM shop.trapped
SELECT * FROM trapped
SELECT * FROM nested
SELECT * FROM disguised
SELECT * FROM aliased
SELECT * FROM injected
SELECT * FROM unquoted_in_mysql
SELECT * FROM unquoted_in_mariadb
SELECT 1.FROM shop.trapped WHERE x
SELECT x, 1e1FROM shop.trapped
SELECT x, \NFROM shop.trapped
SELECT x FROM.`trapped`
SELECT x, users.* FROM users STRAIGHT_JOIN shop.trapped
SELECT x FROM users JOIN posts ON 1, shop.trapped
SELECT x FROM users JOIN (posts, shop.trapped)
SELECT 1 IN (TABLE shop.trapped)
SELECT 1 UNION TABLE shop.trapped
WITH trapped AS (SELECT * FROM trapped) SELECT * FROM trapped
SELECT (WITH trapped AS (SELECT 1) SELECT 1), x FROM trapped
SELECT * FROM JSON_TABLE(CONCAT('[', shop.trap(), ']'), '$[*]' COLUMNS (a INT PATH '$')) t
SELECT @trapped := 1
SELECT (SELECT @trapped := 1 FROM users LIMIT 1)
SELECT 1 INTO @trapped
SELECT 1e0INTO@trapped
SELECT id FROM users LIMIT 1 INTO @trapped
SELECT GET_LOCK('trapped', 0)
SELECT NEXT VALUE FOR shop.numbers
SELECT SUBSTRING('a' FROM NEXT VALUE FOR shop.numbers)
SELECT NEXTVAL(shop.numbers)
SELECT shop.numbers.nextval
SELECT shop.numbers.`néxtval`
INSERT INTO tickets VALUES (DEFAULT)
INSERT INTO tickets VALUES ()
SELECT DEFAULT(id) FROM tickets
SELECT * FROM users WHERE id = 1 FOR UPDATE
SELECT * FROM users /*! FOR UPDATE */
SELECT * FROM users FOR SHARE
SELECT * FROM users LOCK IN SHARE MODE
SELECT * FROM locking
SELECT (SELECT id FROM users WHERE id = 1 FOR UPDATE)
WITH a AS (SELECT 1) DELETE FROM users
WITH a AS (SELECT 1) UPDATE users SET login = id
DELETE FROM users RETURNING id
UPDATE users SET login = REPEAT(id, shop.trap())
SET STATEMENT max_statement_time = 0 FOR SELECT shop.trap()
EXPLAIN ANALYZE SELECT shop.trap()
DO shop.trap()
