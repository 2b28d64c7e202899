package recipes;

import dev.restate.sdk.ObjectContext;
import dev.restate.sdk.SharedObjectContext;
import dev.restate.sdk.annotation.Handler;
import dev.restate.sdk.annotation.Shared;
import dev.restate.sdk.common.StateKey;
import dev.restate.sdk.springboot.RestateVirtualObject;
import dev.restate.serde.TypeRef;
import java.util.ArrayList;
import java.util.List;

/** Keeps the items of each customer. */
@RestateVirtualObject
public class Cart {
  private static final StateKey<List<String>> ITEMS = StateKey.of("items", new TypeRef<>() {});

  /** One such handler runs at a time for each key, so no addition is lost. */
  @Handler
  public int add(ObjectContext ctx, String item) {
    var items = new ArrayList<>(ctx.get(ITEMS).orElse(List.of()));
    items.add(item);
    ctx.set(ITEMS, items);
    return items.size();
  }

  /** Deletes the state of the key. */
  @Handler
  public void clear(ObjectContext ctx) {
    ctx.clearAll();
  }

  /** A shared handler only reads, and does not wait for the others. */
  @Shared
  public List<String> items(SharedObjectContext ctx) {
    return ctx.get(ITEMS).orElse(List.of());
  }
}
