/*!40101 SET NAMES binary*/;
SET FOREIGN_KEY_CHECKS=0;
INSERT INTO `strings` (`id`,`latin`,`utf8`,`wide`,`gbk`,`e`,`s`,`j`,`bin`,`bytes`) VALUES
(1,'é€','😀\0\n\r\Z	\\n\'\"),(','😀\\','昞','é','a,é','{\"a\": \"é\\\"😀\"}',x'27000000',x'ff005c27220a1a'),
(2,'Ã©','NULL','\\N','中','1','4','[]',x'00000000',x''),
(3,'','','','','it\'s','',NULL,NULL,NULL);
