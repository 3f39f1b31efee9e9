<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quorate.systems</groupId>
  <artifactId>hama</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>org.apache.hama</groupId><artifactId>hama-core</artifactId><version>0.7.1</version></dependency>
  </dependencies>
</project>
