<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>3.5.16</version>
    <relativePath/>
  </parent>
  <groupId>recipes</groupId>
  <artifactId>recipes</artifactId>
  <version>1</version>

  <properties>
    <java.version>25</java.version>
    <restate.version>2.4.1</restate.version>
    <!-- The version on which sdk-http-vertx depends. -->
    <vertx.version>4.5.22</vertx.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>dev.restate</groupId>
      <artifactId>sdk-spring-boot-starter</artifactId>
      <version>${restate.version}</version>
    </dependency>
    <!-- HandlerServer uses these parts of the starter. -->
    <dependency>
      <groupId>dev.restate</groupId>
      <artifactId>sdk-http-vertx</artifactId>
      <version>${restate.version}</version>
    </dependency>
    <dependency>
      <groupId>dev.restate</groupId>
      <artifactId>sdk-request-identity</artifactId>
      <version>${restate.version}</version>
    </dependency>
    <dependency>
      <groupId>io.vertx</groupId>
      <artifactId>vertx-core</artifactId>
      <version>${vertx.version}</version>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.core</groupId>
      <artifactId>jackson-databind</artifactId>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter</artifactId>
      <scope>test</scope>
    </dependency>
  </dependencies>

  <build>
    <finalName>app</finalName>
    <plugins>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <configuration>
          <!-- Generates a typed client for each service, such as CartClient. Add other processors, such as Lombok, here. -->
          <annotationProcessorPaths>
            <path>
              <groupId>dev.restate</groupId>
              <artifactId>sdk-api-gen</artifactId>
              <version>${restate.version}</version>
            </path>
          </annotationProcessorPaths>
        </configuration>
      </plugin>
      <plugin>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-maven-plugin</artifactId>
      </plugin>
    </plugins>
  </build>
</project>
