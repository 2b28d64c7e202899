package recipes;

import dev.restate.sdk.Context;
import dev.restate.sdk.DurableFuture;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.springboot.RestateService;
import java.time.Duration;
import java.util.List;

/** Background tasks. */
@RestateService
public class Reports {
  /** The task. */
  @Handler
  public String build(Context ctx, String name) {
    return ctx.run("render", String.class, () -> Providers.render(name));
  }

  /** Enqueues the task for tomorrow and for now, and waits for the result of the second. */
  @Handler
  public String plan(Context ctx) {
    var queue = ReportsClient.fromContext(ctx).send();
    queue.build("final", Duration.ofDays(1));
    var task = queue.build("draft");
    return task.attach().await();
  }

  /** A task with two steps that run at the same time. */
  @Handler
  public List<String> translate(Context ctx, String name) {
    var french = ctx.runAsync("render French", String.class, () -> Providers.render(name + "-fr"));
    var german = ctx.runAsync("render German", String.class, () -> Providers.render(name + "-de"));
    // The SDK starts a step only when it is awaited. Awaiting one after the other would run them in
    // turn, and would hold up a graceful stop for a minute.
    DurableFuture.all(french, german).await();
    return List.of(french.await(), german.await());
  }
}
