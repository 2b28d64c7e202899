package greeter;

import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.springboot.RestateService;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;

/** Packs parcels until the file {@code done} exists. */
@RestateService(configuration = Version.DECLARED)
public class Order {
  /** Returns its version. */
  @Handler
  public int place(Context ctx, String name) {
    if (Version.of(ctx) >= 2) {
      ctx.run("check fraud", Boolean.class, () -> effect(name, "fraud"));
    }
    for (int parcel = 0; ; parcel++) {
      String step = Integer.toString(parcel);
      if (ctx.run("pack", Boolean.class, () -> effect(name, step))) {
        return Version.of(ctx);
      }
    }
  }

  private static boolean effect(String name, String step) throws InterruptedException {
    System.out.println("effect " + name + " " + step);
    Thread.sleep(Duration.ofSeconds(1));
    return Files.exists(Path.of("done"));
  }
}
