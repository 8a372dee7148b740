<?xml version="1.0" encoding="UTF-8"?>
<!-- Not built: names the libraries of the drivers. Maven finds and checks what they need. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tenure</groupId>
  <artifactId>redis-library-drivers</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.redisson</groupId>
      <artifactId>redisson</artifactId>
      <version>3.17.7</version>
    </dependency>
  </dependencies>
</project>
