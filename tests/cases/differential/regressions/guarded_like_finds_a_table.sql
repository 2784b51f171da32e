-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE orders (id INT PRIMARY KEY, net INT, tax INT)
CREATE TABLE archive LIKE orders
ALTER TABLE orders MODIFY net INT AFTER tax
-- dump
-- follow from the dump or the beginning
-- compare
CREATE TABLE IF NOT EXISTS archive LIKE orders
INSERT INTO archive (id, net, tax) VALUES (1, 100, 19)
