<!-- The AWS SDK for Java. .ci/install-tools fetches the jars; Maven builds nothing. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>pilgrimage.tests</groupId>
  <artifactId>java</artifactId>
  <version>0</version>
  <dependencies>
    <dependency><groupId>software.amazon.awssdk</groupId><artifactId>sqs</artifactId><version>2.61.10</version></dependency>
  </dependencies>
</project>
