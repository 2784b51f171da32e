/*!40101 SET NAMES binary*/;
SET FOREIGN_KEY_CHECKS=0;
CREATE TABLE `numbers` (
  `id` int(11) NOT NULL AUTO_INCREMENT,
  `t` tinyint(4) DEFAULT NULL,
  `m` mediumint(8) unsigned DEFAULT NULL,
  `u` bigint(20) unsigned DEFAULT NULL,
  `s` bigint(20) DEFAULT NULL,
  `f` float DEFAULT NULL,
  `d` double DEFAULT NULL,
  `c` decimal(65,30) DEFAULT NULL,
  `b1` bit(1) DEFAULT NULL,
  `b64` bit(64) DEFAULT NULL,
  `twice` int(11) GENERATED ALWAYS AS (`t` * 2) VIRTUAL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB AUTO_INCREMENT=3 DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci;
