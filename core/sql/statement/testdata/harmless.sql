SELECT SQL_CALC_FOUND_ROWS posts.id FROM posts WHERE 1=1 AND ((posts.title LIKE '%cafe%')) ORDER BY posts.at DESC LIMIT 0, 10
SELECT DISTINCT SQL_NO_CACHE YEAR( at ) AS year, MONTH( at ) AS month FROM posts ORDER BY 1, 2
SELECT SQL_CALC_FOUND_ROWS DISTINCT u.* FROM users u STRAIGHT_JOIN posts p FORCE INDEX (PRIMARY) ON p.author = u.id
SELECT (1) AS `a` FROM `users` WHERE `users`.`login` LIKE BINARY 'a%' LIMIT 1
SELECT id FROM users WHERE login = CAST(id AS CHAR CHARACTER SET utf8mb4) COLLATE utf8mb4_bin OR CAST(login AS DECIMAL(10,2)) > 1
SELECT CONVERT(login USING utf8mb4), CONVERT(id, UNSIGNED INTEGER), CAST(id AS CHAR(5)), BINARY(login) FROM users
SELECT id FROM posts WHERE MATCH (title) AGAINST ('+cafe' IN BOOLEAN MODE)
SELECT at + INTERVAL 1 DAY, DATE_SUB(at, INTERVAL '1:2' HOUR_MINUTE), at - INTERVAL (id + 1) MICROSECOND, at + INTERVAL -id WEEK FROM posts
SELECT EXTRACT(YEAR FROM at), TIMESTAMPDIFF(DAY, at, at), CONVERT_TZ(at, '+00:00', '+01:00'), DATE '2020-01-01' FROM posts
SELECT TRIM(LEADING 'a' FROM login), SUBSTRING(login FROM 1 FOR 2), POSITION('a' IN login), LEFT(login, 1), REPLACE(login, 'a', 'b'), INSERT(login, 1, 1, 'x') FROM users
SELECT id DIV 2, id MOD 2, MOD(id, 2), id % 2, ~id & 1 | 2 ^ 3 << 1, !id, id <=> NULL, id--1, .5, 1e1 FROM users WHERE id XOR 0 || id && 1
SELECT "it's", 'a\'b', "a""b\"", 'a\\', 'a' 'b', N'n', _utf8mb4'é', _binary 0x41, x'41', b'1', '/* ? */ -- ;' FROM users
SELECT author, GROUP_CONCAT(DISTINCT title ORDER BY title DESC SEPARATOR ', '), COUNT(DISTINCT id, title) FROM posts GROUP BY author HAVING COUNT(*) > 0
SELECT author, SUM(CASE WHEN id > 1 THEN 1 ELSE 0 END), IF(author, 'a', 'b') FROM posts GROUP BY author WITH ROLLUP
SELECT ROW_NUMBER() OVER (PARTITION BY author ORDER BY id), SUM(id) OVER (ORDER BY id ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) FROM posts
WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3) SELECT * FROM n JOIN users ON id = n.i
WITH a AS (SELECT id FROM users), b AS (SELECT id FROM a) SELECT * FROM b, b c WHERE b.id IN (SELECT id FROM a)
(SELECT id FROM users) UNION (SELECT id FROM posts ORDER BY id LIMIT 1) ORDER BY (1)
SELECT COUNT(*) FROM (SELECT id FROM users WHERE NOT EXISTS(SELECT 1 FROM posts WHERE author = users.id LIMIT 1)) subquery
SELECT id FROM users WHERE (id, login) IN ((1, 'a'), (2, 'b')) OR id > ALL (SELECT id FROM posts) OR login NOT REGEXP '^a' OR login IS NOT NULL
SELECT shop.users.id AS 'a b', login top, id sample, id value FROM shop.users LEFT OUTER JOIN posts USING (id) WHERE login LIKE 'a!%' ESCAPE '!' LIMIT 5 OFFSET 0;
SELECT /*!40001 SQL_NO_CACHE */ * FROM logins /* app:web */ ORDER BY FIELD(id, 2, 1) -- x
SELECT id FROM posts WHERE at < CURRENT_TIMESTAMP AND at < NOW(6) AND JSON_EXTRACT('{}', '$.a') IS NULL AND id BETWEEN 1 AND 2
SELECT 1 FROM DUAL
SELECT @@SESSION.sql_mode, @@time_zone, @a
SELECT * FROM users WHERE id = 1 FOR UPDATE SKIP LOCKED
SELECT * FROM users WHERE id = 1 LOCK IN SHARE MODE
INSERT INTO `users` (`id`, `login`) VALUES (7, 'g'), (8, 'h') ON DUPLICATE KEY UPDATE `login` = VALUES(`login`)
INSERT IGNORE INTO posts VALUES (7, 1, 'x', NOW(), NULL)
INSERT LOW_PRIORITY users SET id = 9, login = 'i'
INSERT INTO users (id, login) SELECT id + 100, title FROM posts
REPLACE INTO posts (id, author, title) VALUE (8, 1, NULL)
UPDATE IGNORE users SET login = CONCAT(login, 'x') WHERE id IN (7, 8, 9) ORDER BY id LIMIT 1
UPDATE users u, posts p SET p.score = 1, u.login = 'z' WHERE p.author = u.id AND u.id = 9
UPDATE posts JOIN users ON author = users.id SET score = 2 WHERE login = 'z'
DELETE FROM posts WHERE posts.id = 99 ORDER BY id LIMIT 1
DELETE a, b FROM users a, users b WHERE a.login = CONCAT('_', SUBSTRING(b.login, 12))
DELETE `posts` FROM `posts` INNER JOIN `users` ON (`posts`.`author` = `users`.`id`) WHERE `users`.`id` = 99
DELETE FROM p USING posts p JOIN users u ON p.author = u.id WHERE u.id = 99
