<?xml version="1.0" encoding="UTF-8"?>
<!-- Hadoop's KMS. It is from an older release than the tests, so it gets its own class path. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>hadal</groupId>
  <artifactId>hadoop-suites-kms</artifactId>
  <version>1</version>
  <properties>
    <kms.version>3.4.3</kms.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.apache.hadoop</groupId>
      <artifactId>hadoop-kms</artifactId>
      <version>${kms.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.hadoop</groupId>
      <artifactId>hadoop-kms</artifactId>
      <version>${kms.version}</version>
      <type>test-jar</type>
    </dependency>
  </dependencies>
</project>
