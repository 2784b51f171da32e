-- The application of the generated lives. Each section begins with `== KIND NAME`.
--
-- A life starts with the `base` section and some `feature` sections, and runs some `rollout`
-- sections later. A rollout is left out if the life lacks the feature that follows its name.
-- A new tenant runs them all as its history. @base is the tenant's first id, and {t} its number.

== base tables
CREATE TABLE users (id INT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(20), n INT, old INT);
CREATE TABLE orders (id INT PRIMARY KEY, buyer INT, n INT, price INT, memo VARCHAR(9) DEFAULT 'm');
CREATE TABLE items (id INT PRIMARY KEY, o INT, sku INT, n INT);
CREATE TABLE sessions (token VARCHAR(20) PRIMARY KEY, n INT, agent INT DEFAULT 5);
INSERT INTO users VALUES (@base, CONCAT('u', @base), {t}, 1);
ALTER TABLE users ADD UNIQUE mail (mail);
ALTER TABLE users DROP old;
ALTER TABLE orders MODIFY price DECIMAL(10, 2);
INSERT INTO orders (id, buyer, n, price) VALUES (@base, @base, {t}, 1.25);
ALTER TABLE orders MODIFY price DOUBLE

== feature cascades
ALTER TABLE orders ADD CONSTRAINT buyer FOREIGN KEY (buyer) REFERENCES users (id) ON DELETE CASCADE;
ALTER TABLE items ADD CONSTRAINT part FOREIGN KEY (o) REFERENCES orders (id) ON DELETE CASCADE

== feature keyless
CREATE TABLE log (n INT, note VARCHAR(9));
INSERT INTO log VALUES (0, 'same'), (0, 'same'), ({t}, 'own')

== feature reference
CREATE TABLE countries (id INT PRIMARY KEY, code CHAR(2) UNIQUE, name VARCHAR(20));
INSERT INTO countries VALUES (1, 'de', 'Germany'), (2, 'fr', 'France');
CREATE TABLE offices (id INT PRIMARY KEY, country INT, n INT);
ALTER TABLE offices ADD CONSTRAINT home FOREIGN KEY (country) REFERENCES countries (id)
  ON DELETE CASCADE;
INSERT INTO offices VALUES (@base, 1, {t})

== rollout add_column
ALTER TABLE users ADD age INT NOT NULL DEFAULT 7;
UPDATE users SET age = id % 9 WHERE id % 2

== rollout drop_column
ALTER TABLE orders DROP memo

== rollout widen
ALTER TABLE items MODIFY n BIGINT

== rollout add_index
CREATE INDEX by_n ON users (n)

== rollout rename_table
RENAME TABLE orders TO purchases

== rollout own_default
ALTER TABLE orders ADD since INT NOT NULL DEFAULT 10{t};
ALTER TABLE orders ALTER since DROP DEFAULT

== rollout rename_column
ALTER TABLE sessions CHANGE agent browser INT DEFAULT 5

== rollout new_table
CREATE TABLE notes (id INT PRIMARY KEY, author INT, n INT);
INSERT INTO notes SELECT id, id, n FROM users;
ALTER TABLE notes ADD CONSTRAINT author FOREIGN KEY (author) REFERENCES users (id) ON DELETE CASCADE

== rollout add_unique
ALTER TABLE items ADD UNIQUE line (o, sku)

== rollout drop_unique
ALTER TABLE users DROP INDEX mail

== rollout backfill
ALTER TABLE items ADD state ENUM('new', 'paid');
UPDATE items SET state = 1 + id % 2;
ALTER TABLE items MODIFY state ENUM('new', 'paid', 'sent') NOT NULL DEFAULT 'new'

== rollout rebuild
CREATE TABLE sessions_next LIKE sessions;
ALTER TABLE sessions_next ADD seen INT DEFAULT 3;
INSERT INTO sessions_next SELECT *, n % 5 FROM sessions;
RENAME TABLE sessions TO sessions_last, sessions_next TO sessions;
DROP TABLE sessions_last

== rollout self_reference
ALTER TABLE users ADD boss INT;
ALTER TABLE users ADD CONSTRAINT boss FOREIGN KEY (boss) REFERENCES users (id) ON DELETE CASCADE;
UPDATE users, (SELECT MIN(id) oldest FROM users) one SET boss = oldest
  WHERE id % 3 = 0 AND id > oldest

== rollout drop_foreign_key cascades
ALTER TABLE items DROP FOREIGN KEY part

== rollout drop_table keyless
DROP TABLE log

== rollout reference_rows reference
INSERT INTO countries (id, code, name) VALUES (3, 'it', 'Italy');
UPDATE countries SET name = 'Deutschland' WHERE id = 1

== rollout reference_column reference
ALTER TABLE countries ADD eu INT DEFAULT 1

== rollout reference_cascade reference
INSERT INTO countries (id, code, name) VALUES (9, 'xx', 'Nowhere');
INSERT INTO offices VALUES (@base + 99, 9, {t});
DELETE FROM countries WHERE id = 9

-- In the remaining sections, @a and @b are random ids of the tenant, and @n is a random number.
-- A statement is skipped while its table does not exist.

== writes inserts
INSERT IGNORE INTO users (id, mail, n) VALUES (@a, CONCAT('u', @a), @n);
INSERT IGNORE INTO orders (id, buyer, n, price) VALUES (@b, @a, @n, @n / 4);
INSERT IGNORE INTO purchases (id, buyer, n, price) VALUES (@b, @a, @n, @n / 4);
INSERT IGNORE INTO items (id, o, sku, n) VALUES (@a, @b, @a, @n);
INSERT IGNORE INTO notes VALUES (@b, @a, @n);
INSERT IGNORE INTO offices VALUES (@a, 1 + @n % 2, @n);
INSERT IGNORE INTO sessions (token, n) VALUES (CONCAT('s', @a), @n);
INSERT INTO log VALUES (@n % 4, 'same')

== writes updates
UPDATE users SET n = n + 1 WHERE id <= @a;
UPDATE orders SET n = n + 1 WHERE id >= @b LIMIT 2;
UPDATE purchases SET n = n + 1 WHERE id >= @b LIMIT 2;
UPDATE items SET n = n + 1 WHERE id >= @a LIMIT 2;
UPDATE notes SET n = n + 1 WHERE id >= @a LIMIT 2;
UPDATE offices SET n = n + 1 WHERE id >= @a LIMIT 2;
UPDATE sessions SET n = n + 1 WHERE token >= CONCAT('s', @a) LIMIT 2;
UPDATE log SET note = 'seen' WHERE n = @n % 4 LIMIT 1

== writes deletes
DELETE FROM users WHERE id = @a;
DELETE FROM orders WHERE id = @b;
DELETE FROM purchases WHERE id = @b;
DELETE FROM items WHERE id = @a;
DELETE FROM sessions WHERE token = CONCAT('s', @a);
DELETE FROM log WHERE n = @n % 4 LIMIT 1
