package greeter;

import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.springboot.RestateService;
import java.time.Duration;
import java.util.Random;

/** A service with one durable handler. It is a Spring bean, so its constructor can take others. */
@RestateService(configuration = Version.DECLARED)
public class Greeter {
  /** Draws a ticket for a guest. */
  @Handler
  public String greet(Context ctx, String name) {
    // Put side effects into steps. Once the result of a step is stored, the step never runs again.
    // Name each step, so that a check of a new build notices if one is missing.
    int ticket = ctx.run("draw a ticket", Integer.class, () -> new Random().nextInt(1000));
    // Kill this process during the sleep: the handler continues with the same ticket.
    ctx.sleep(Duration.ofSeconds(1));
    return "Hello " + name + ", your ticket is " + ticket + ".";
  }
}
