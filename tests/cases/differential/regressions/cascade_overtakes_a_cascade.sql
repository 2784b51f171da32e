-- mariadb-10.11 to mariadb-10.11
CREATE DATABASE app
USE app
CREATE TABLE orders (id INT PRIMARY KEY)
CREATE TABLE products (sku INT PRIMARY KEY)
CREATE TABLE items (o INT, sku INT, PRIMARY KEY (o, sku), FOREIGN KEY (o) REFERENCES orders (id) ON DELETE CASCADE, FOREIGN KEY (sku) REFERENCES products (sku) ON UPDATE CASCADE)
CREATE TABLE taxes (id INT PRIMARY KEY, o INT, sku INT, FOREIGN KEY (o, sku) REFERENCES items (o, sku) ON DELETE CASCADE)
INSERT INTO orders VALUES (1)
INSERT INTO products VALUES (10), (20)
INSERT INTO items VALUES (1, 10)
INSERT INTO taxes VALUES (1, 1, 10)
-- copy and follow
-- compare
BEGIN
UPDATE products SET sku = 21 WHERE sku = 20
DELETE FROM orders WHERE id = 1
UPDATE products SET sku = 11 WHERE sku = 10
COMMIT
