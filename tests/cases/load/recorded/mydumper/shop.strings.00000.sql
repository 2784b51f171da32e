/*!40101 SET NAMES binary*/;
/*!40014 SET FOREIGN_KEY_CHECKS=0*/;
/*!40101 SET SQL_MODE='NO_AUTO_VALUE_ON_ZERO,ERROR_FOR_DIVISION_BY_ZERO,NO_AUTO_CREATE_USER,NO_ENGINE_SUBSTITUTION'*/;
/*!40103 SET TIME_ZONE='+00:00' */;
INSERT INTO `strings` VALUES(1,"é€","ðŸ˜€\0\n\r\Z	\\n\'\"),(","Ø=Þ\0\0\\","•\\","é","a,é",_binary "{\"a\": \"Ã©\\\"ðŸ˜€\"}",_binary "\'\0\0\0",_binary "ÿ\0\\\'\"\n\Z")
,(2,"Ã©","NULL","\0\\\0N","ÖÐ","1","4",_binary "[]",_binary "\0\0\0\0","")
,(3,"","","","","it\'s","",NULL,NULL,NULL)
;
