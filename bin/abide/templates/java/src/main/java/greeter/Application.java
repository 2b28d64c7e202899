package greeter;

import dev.restate.sdk.springboot.RestateClientAutoConfiguration;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Import;

/**
 * Serves each service of this package. The server cuts running steps on SIGTERM, so deploy with
 * {@code abide run --connect NAME -- java -jar target/app.jar}, which lets them finish first.
 */
@SpringBootApplication
@Import(RestateClientAutoConfiguration.class)
public class Application {
  /** Starts Spring. */
  public static void main(String[] arguments) {
    var application = new SpringApplication(Application.class);
    // If you add a web server, it takes a free port until you set one, because 8080 is Abide's.
    application.setDefaultProperties(Map.of("server.port", 0));
    application.run(arguments);
  }
}
