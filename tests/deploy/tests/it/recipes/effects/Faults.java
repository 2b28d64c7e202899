package recipes;

import com.fasterxml.jackson.databind.ObjectMapper;
import dev.restate.common.function.ThrowingRunnable;
import dev.restate.sdk.common.TerminalException;
import java.io.File;
import java.io.IOException;
import org.springframework.stereotype.Component;

/**
 * Joins a copy of the Java recipes, so that a test can fail each request to a provider. shop.rs
 * describes the faults.
 */
@Component
class Faults {
  private final ObjectMapper json = new ObjectMapper();

  Faults() {
    Providers.network = this::call;
  }

  private void call(String action, ThrowingRunnable request) throws Throwable {
    String step = action + " 1";
    var faults = json.readTree(new File(System.getenv("TMPDIR"), "faults.json"));
    String fault = faults.path(step).asText();
    System.out.println("step " + step);
    if (fault.equals("Refused")) {
      throw new TerminalException("the provider has refused");
    }
    request.run();
    if (fault.isEmpty()) {
      return;
    }
    System.out.println("lost " + step);
    if (fault.equals("FailsAfterEffect")) {
      throw new TerminalException("the provider has sent an invalid response");
    }
    throw new IOException("the provider does not answer");
  }
}
