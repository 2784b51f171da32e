-- mysql-8.0 to mysql-9.7
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, s ENUM('draft','new','paid'))
-- dump
CREATE TABLE IF NOT EXISTS t (id INT PRIMARY KEY, s ENUM('new','paid'))
INSERT INTO t VALUES (1,'draft'),(2,'new')
ALTER TABLE t MODIFY s ENUM('draft','new','paid','sent')
-- follow from the dump or the beginning
