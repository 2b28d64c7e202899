package greeter;

import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.restate.client.Client;
import org.junit.jupiter.api.Test;

/** Run these tests with {@code abide test -- mvn --quiet test}. */
class GreeterTest {
  private static Client connect() {
    String url = System.getenv("ABIDE_INGRESS_URL");
    assertNotNull(url, "run the tests with `abide test -- mvn --quiet test`");
    return Client.connect(url);
  }

  @Test
  void greetsWithTheNameAndTheTicket() {
    String greeting = GreeterClient.fromClient(connect()).greet("Ada");
    assertTrue(greeting.matches("Hello Ada, your ticket is \\d+\\."), greeting);
  }
}
