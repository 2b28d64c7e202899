package recipes;

import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.common.TerminalException;
import dev.restate.sdk.springboot.RestateService;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.stream.Stream;

/** Undoes the earlier steps of a purchase if a later one fails for good. */
@RestateService
public class Checkout {
  /** The input of a checkout. */
  public record Purchase(String item, String card, String address) {
    boolean lacksField() {
      return Stream.of(item, card, address).anyMatch(field -> field == null || field.isEmpty());
    }
  }

  /** Reserves, charges and ships, or does none of them. */
  @Handler
  public String buy(Context ctx, Purchase purchase) {
    if (purchase == null || purchase.lacksField()) {
      throw new TerminalException(400, "a field is missing");
    }
    String id = ctx.random().nextUUID().toString();
    Deque<Runnable> undo = new ArrayDeque<>();
    try {
      // Add each compensation before its step: a step that fails can still have had its effect.
      undo.push(() -> ctx.run("release", () -> Providers.release(id)));
      ctx.run("reserve", () -> Providers.reserve(id, purchase.item()));

      undo.push(() -> ctx.run("refund", () -> Providers.refund(id)));
      ctx.run("charge", () -> Providers.charge(id, purchase.card()));

      undo.push(() -> ctx.run("recall", () -> Providers.recall(id)));
      ctx.run("ship", () -> Providers.ship(id, purchase.address()));
      return purchase.item() + " is on its way";
    } catch (TerminalException error) {
      // Abide retries other errors, so they must not undo anything.
      undo.forEach(Runnable::run);
      throw error;
    }
  }
}
