package greeter;

import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.springboot.RestateService;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;

/** Handlers that wait for a day. */
@RestateService
public class Mistakes {
  /** Awaits an awakeable with a timeout. */
  @Handler
  public boolean approve(Context ctx, String guest) {
    return ctx.awakeable(Boolean.class).await(Duration.ofDays(1));
  }

  /** Passes headers whose order depends on the process, as that of a hash map does by chance. */
  @Handler
  public void label(Context ctx, String guest) {
    var labels = new TreeMap<>(Map.of("x-abide-label-guest", guest, "x-abide-label-room", "7"));
    var headers = System.getenv("IS_REVERSED") == null ? labels : labels.descendingMap();
    GreeterClient.fromContext(ctx).greet(guest, call -> call.headers(headers)).await();
    ctx.sleep(Duration.ofDays(1));
  }

  /** Forwards its headers as the manual says. */
  @Handler
  public void forward(Context ctx, String guest) {
    var headers = new TreeMap<>(ctx.request().headers());
    GreeterClient.fromContext(ctx).greet(guest, call -> call.headers(headers)).await();
    ctx.sleep(Duration.ofDays(1));
  }
}
