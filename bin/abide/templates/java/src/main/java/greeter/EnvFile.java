package greeter;

import io.github.cdimascio.dotenv.internal.DotenvParser;
import io.github.cdimascio.dotenv.internal.DotenvReader;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import org.springframework.boot.context.event.ApplicationEnvironmentPreparedEvent;
import org.springframework.context.ApplicationListener;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/** Gives Spring the variables of the file .env, unless they are set already. */
final class EnvFile implements ApplicationListener<ApplicationEnvironmentPreparedEvent> {
  @Override
  public void onApplicationEvent(ApplicationEnvironmentPreparedEvent event) {
    var variables = new HashMap<String, Object>();
    var parser = new DotenvParser(new Lines(), /* throwIfMissing= */ false, true);
    parser.parse().forEach(entry -> variables.put(entry.getKey(), entry.getValue()));
    // With this suffix, Spring reads SPRING_DATASOURCE_URL as spring.datasource.url.
    var source = new SystemEnvironmentPropertySource("dotenv-systemEnvironment", variables);
    event.getEnvironment().getPropertySources().addAfter("systemEnvironment", source);
  }

  /** Drops the byte order mark with which some editors begin a file. */
  private static final class Lines extends DotenvReader {
    Lines() {
      super("./", ".env");
    }

    @Override
    public List<String> read() throws IOException {
      return super.read().stream().map(line -> line.replaceFirst("^\\x{FEFF}", "")).toList();
    }
  }
}
