package shop;

import dev.restate.sdk.Context;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.annotation.Service;
import dev.restate.sdk.endpoint.Endpoint;
import java.io.File;

@Service
public class Order {
  @Handler
  public int place(Context ctx, String name) {
    if (Version.of(ctx) >= 2) {
      ctx.run("check fraud", Boolean.class, () -> effect(name, "fraud"));
    }
    for (int parcel = 0; ; parcel++) {
      String step = String.valueOf(parcel);
      if (ctx.run("pack", Boolean.class, () -> effect(name, step))) {
        return Version.of(ctx);
      }
    }
  }

  private static boolean effect(String name, String step) throws InterruptedException {
    System.out.println("effect " + name + " " + step);
    Thread.sleep(1000);
    return new File("done").exists();
  }

  public static void main(String[] arguments) {
    String version = System.getenv("VERSION");
    Server.serve(Endpoint.bind(new Order(), service -> service.addMetadata("abide.version", version)));
  }
}
