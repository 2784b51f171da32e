/*!40101 SET NAMES binary*/;
SET FOREIGN_KEY_CHECKS=0;
INSERT INTO `no key.x` (`a`,`b c`) VALUES
(1,'x'),
(1,'x'),
(NULL,NULL);
