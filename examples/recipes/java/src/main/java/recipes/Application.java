package recipes;

import dev.restate.sdk.springboot.EnableRestate;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ServerSocket;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ConfigurableApplicationContext;

/**
 * Serves all recipes. The starter cuts running steps on SIGTERM, so deploy with {@code abide run
 * --connect NAME -- java -jar target/app.jar}, which lets them finish first.
 */
@SpringBootApplication
@EnableRestate
public class Application {
  /** Starts Spring. */
  public static void main(String[] arguments) {
    var application = new SpringApplication(Application.class);
    // If you add a web server, it takes a free port until you set one, because 8080 is Abide's.
    application.setDefaultProperties(Map.of("server.port", 0));
    application.addInitializers(Application::requireFreePort);
    application.run(arguments);
  }

  /** The starter only logs that its port is taken, and leaves a process that serves nothing. */
  private static void requireFreePort(ConfigurableApplicationContext context) {
    int port = context.getEnvironment().getRequiredProperty("restate.sdk.http.port", Integer.class);
    try {
      new ServerSocket(port).close();
    } catch (IOException error) {
      throw new UncheckedIOException("cannot listen at port " + port, error);
    }
  }
}
