-- mariadb-10.11 to tidb
CREATE DATABASE app
USE app
CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(20) CHARSET koi8r) PARTITION BY HASH (id) PARTITIONS 1
CREATE TABLE staging (id INT PRIMARY KEY, s VARCHAR(20) CHARSET koi8r)
-- dump
INSERT INTO staging VALUES (1, 'Привет')
ALTER TABLE t EXCHANGE PARTITION p0 WITH TABLE staging
DROP TABLE staging
CREATE TABLE staging (id INT PRIMARY KEY, s VARCHAR(20) CHARSET cp1251)
-- follow from the dump or the beginning
-- the task stops: 36027
