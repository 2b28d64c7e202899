package greeter;

import dev.restate.sdk.Context;
import dev.restate.sdk.springboot.RestateServiceConfigurator;
import java.util.Set;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/**
 * Lets a handler change while invocations are in progress. To add a step, raise {@code CURRENT},
 * add the number to {@code KNOWN}, and put the step into {@code if (Version.of(ctx) >= 2)}.
 */
@Configuration
public class Version {
  /** Declares the current version. Pass it to each service as its {@code configuration}. */
  public static final String DECLARED = "declaredVersion";

  /** The version of new invocations, once this build is registered. */
  private static final String CURRENT = "1";

  /** The versions whose steps this build can take. */
  private static final Set<Integer> KNOWN = Set.of(1);

  /** Returns the version with which the invocation has begun. */
  public static int of(Context ctx) {
    int number = Integer.parseInt(ctx.request().headers().getOrDefault("x-abide-version", "1"));
    if (!KNOWN.contains(number)) {
      // Abide retries this error, so the invocation waits for a build that knows its version.
      throw new IllegalStateException("this build does not know version " + number);
    }
    return number;
  }

  @Bean(DECLARED)
  RestateServiceConfigurator declaration() {
    return service -> service.addMetadata("abide.version", CURRENT);
  }
}
