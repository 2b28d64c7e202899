package recipes;

import dev.restate.common.function.ThrowingRunnable;
import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.common.TerminalException;
import dev.restate.sdk.springboot.RestateService;
import dev.restate.serde.TypeRef;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/**
 * Stands in for the APIs of other companies. Like a real API, each function ignores a repeated
 * request with the same idempotency key, and has inputs for tests that make it fail.
 */
@RestateService
public class Providers {
  /** Makes each request. A test can replace it to make requests fail. */
  static volatile Network network = (action, request) -> request.run();

  /** The subject of each effect, by its action and its idempotency key. */
  private static final Map<List<String>, String> SUBJECTS = new HashMap<>();

  private static final List<String> EFFECTS = new ArrayList<>();

  interface Network {
    void call(String action, ThrowingRunnable request) throws Throwable;
  }

  /** Lets tests see what has happened. */
  @Handler
  public List<String> effects(Context ctx, String word) {
    return ctx.run("list", new TypeRef<List<String>>() {}, () -> effectsWith(word));
  }

  static void sendMail(String key, String text) throws Throwable {
    network.call("mail", () -> record("mail", key, text));
  }

  static void reserve(String key, String item) throws Throwable {
    network.call("reserve", () -> record("reserve", key, item));
  }

  static void release(String key) throws Throwable {
    network.call("release", () -> revert("reserve", "release", key));
  }

  /** Refuses a card that starts with "declined". */
  static void charge(String key, String card) throws Throwable {
    if (card.startsWith("declined")) {
      throw new TerminalException(402, "the card was declined");
    }
    network.call("charge", () -> record("charge", key, card));
  }

  static void refund(String key) throws Throwable {
    network.call("refund", () -> revert("charge", "refund", key));
  }

  /** Refuses an address that starts with "nowhere". */
  static void ship(String key, String address) throws Throwable {
    if (address.startsWith("nowhere")) {
      throw new TerminalException(422, "cannot ship to " + address);
    }
    network.call("ship", () -> record("ship", key, address));
  }

  static void recall(String key) throws Throwable {
    network.call("recall", () -> revert("ship", "recall", key));
  }

  /**
   * Has no idempotency key, so tests see each execution. A name that starts with "endless" takes an
   * hour.
   */
  static String render(String name) throws Throwable {
    var duration = name.startsWith("endless") ? Duration.ofHours(1) : Duration.ofMillis(200);
    String key = UUID.randomUUID().toString();
    network.call(
        "render",
        () -> {
          record("begin", key, name);
          Thread.sleep(duration.toMillis());
          record("end", key, name);
        });
    return name + ".pdf";
  }

  /** Does nothing if the action has not happened. */
  private static synchronized void revert(String action, String opposite, String key) {
    String subject = SUBJECTS.get(List.of(action, key));
    if (subject != null) {
      record(opposite, key, subject);
    }
  }

  private static synchronized void record(String action, String key, String subject) {
    if (SUBJECTS.putIfAbsent(List.of(action, key), subject) == null) {
      EFFECTS.add(action + " " + subject);
      System.out.println(action + " " + subject);
    }
  }

  private static synchronized List<String> effectsWith(String word) {
    return EFFECTS.stream().filter(effect -> effect.contains(word)).toList();
  }
}
