package dotenv;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.context.config.ConfigDataEnvironmentPostProcessor;
import org.springframework.boot.env.EnvironmentPostProcessor;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.ConfigurableEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;

/**
 * Gives Spring the variables of the file .env, unless they are set already. spring.factories runs
 * this before Spring chooses its profiles, also in a test.
 *
 * <p>The library spring-dotenv does not fit, because it leaves single quotes in a value, ignores
 * SPRING_PROFILES_ACTIVE, and rejects {@code export} and a byte order mark.
 */
@Order(ConfigDataEnvironmentPostProcessor.ORDER - 1)
final class EnvFile implements EnvironmentPostProcessor {
  private static final Path FILE = Path.of(".env");

  /** A value is in single quotes, in double quotes, or ends before a comment. */
  private static final Pattern ASSIGNMENT =
      Pattern.compile(
          "(?m)^\\h*(?:export\\h+)?([\\w.]+)\\h*="
              + "(?:\\h*'([^']*)'|\\h*\"((?:[^\"\\\\]++|\\\\.)*+)\"|(?!\\h*['\"])(.*?))"
              + "(?:\\h+#.*)?\\h*$");

  private static final Pattern ESCAPE = Pattern.compile("\\\\[n\"\\\\]");

  @Override
  public void postProcessEnvironment(ConfigurableEnvironment environment, SpringApplication app) {
    String text = read();
    rejectOtherLines(text);
    Map<String, Object> variables = new HashMap<>();
    ASSIGNMENT.matcher(text).results().forEach(it -> variables.put(it.group(1), valueOf(it)));
    // With this suffix, Spring reads SPRING_DATASOURCE_URL as spring.datasource.url.
    var source = new SystemEnvironmentPropertySource("dotenv-systemEnvironment", variables);
    environment.getPropertySources().addAfter("systemEnvironment", source);
  }

  private static String read() {
    try {
      String text = Files.exists(FILE) ? Files.readString(FILE) : "";
      // Editors on Windows add these.
      return text.replaceFirst("^\\x{FEFF}", "").replace("\r\n", "\n");
    } catch (IOException error) {
      throw new UncheckedIOException("cannot read .env", error);
    }
  }

  /** Names the number of the line, because its text can be a secret. */
  private static void rejectOtherLines(String text) {
    String rest = ASSIGNMENT.matcher(text).replaceAll(it -> it.group().replaceAll("[^\n]", ""));
    String[] lines = rest.split("\n");
    for (int index = 0; index < lines.length; index++) {
      String line = lines[index].strip();
      if (!line.isEmpty() && !line.startsWith("#")) {
        throw new IllegalStateException(
            "invalid line " + (index + 1) + " in .env: write NAME=value, and close each quote");
      }
    }
  }

  private static String valueOf(MatchResult assignment) {
    if (assignment.group(2) != null) {
      return assignment.group(2);
    }
    if (assignment.group(3) != null) {
      // As a replacement, an escaped quote or backslash stands for that character.
      return ESCAPE
          .matcher(assignment.group(3))
          .replaceAll(escape -> escape.group().equals("\\n") ? "\n" : escape.group());
    }
    return assignment.group(4).strip();
  }
}
