/*!40101 SET NAMES binary*/;
SET FOREIGN_KEY_CHECKS=0;
CREATE TABLE `strings` (
  `id` int(11) NOT NULL,
  `latin` varchar(20) DEFAULT NULL,
  `utf8` text CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci DEFAULT NULL,
  `wide` varchar(9) CHARACTER SET utf16 COLLATE utf16_general_ci DEFAULT NULL,
  `gbk` char(9) CHARACTER SET gbk COLLATE gbk_chinese_ci DEFAULT NULL,
  `e` enum('2','1','é','it''s') DEFAULT NULL,
  `s` set('a','é','4') DEFAULT NULL,
  `j` longtext CHARACTER SET utf8mb4 COLLATE utf8mb4_bin DEFAULT NULL CHECK (json_valid(`j`)),
  `bin` binary(4) DEFAULT NULL,
  `bytes` blob DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=latin1 COLLATE=latin1_swedish_ci COMMENT='a; "b" -- c';
