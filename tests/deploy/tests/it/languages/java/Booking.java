package greeter;

import dev.restate.common.Request;
import dev.restate.common.Target;
import dev.restate.sdk.Context;
import dev.restate.sdk.DurableFuture;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.springboot.RestateService;
import dev.restate.serde.TypeTag;
import java.util.Map;
import java.util.TreeMap;
import org.springframework.jdbc.core.JdbcTemplate;

/** Writes to PostgreSQL in each step. */
@RestateService(configuration = Version.DECLARED)
public class Booking {
  private final JdbcTemplate database;

  Booking(JdbcTemplate database) {
    this.database = database;
  }

  /** Returns its version. */
  @Handler
  public int book(Context ctx, String guest) {
    // screen: if (Version.of(ctx) >= 2) ctx.run("screen", () -> effect(guest, "screen"));
    var labels = Map.of("x-abide-label-guest", guest, "x-abide-label-hotel", "ritz", "x-a", "1");
    GreeterClient.fromContext(ctx).send().greet(guest, call -> call.headers(new TreeMap<>(labels)));
    ctx.run("reserve", () -> effect(guest, "reserve"));
    var flight = ctx.runAsync("flight", () -> effect(guest, "flight"));
    var hotel = ctx.runAsync("hotel", () -> effect(guest, "hotel"));
    DurableFuture.all(flight, hotel).await();
    var stream =
        Target.virtualObject("restate.streams", "Booking/" + guest + "/progress", "append");
    ctx.send(Request.of(stream, TypeTag.of(String.class), TypeTag.of(Void.class), "booked"));
    return Version.of(ctx);
  }

  /** The query after the pause fails if Spring has closed its pool meanwhile. */
  private void effect(String guest, String step) throws InterruptedException {
    database.update("insert into effects values (?)", guest + " " + step);
    Thread.sleep(300);
    database.execute("select 1");
  }
}
