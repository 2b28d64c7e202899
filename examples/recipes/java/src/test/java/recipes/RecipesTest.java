package recipes;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.restate.client.Client;
import dev.restate.client.IngressException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/** Run with {@code abide test --repeat-steps --skip-sleeps -- mvn --quiet test}. */
class RecipesTest {
  private final String adminUrl = System.getenv("ABIDE_ADMIN_URL");
  private final Client ingress = Client.connect(System.getenv("ABIDE_INGRESS_URL"));
  private final Tasks tasks = new Tasks(ingress, adminUrl);

  private List<String> effects(String word) {
    return ProvidersClient.fromClient(ingress).effects(word);
  }

  private static int statusOf(Executable call) {
    return assertThrows(IngressException.class, call).getStatusCode();
  }

  @Test
  void cartKeepsConcurrentAdditions() {
    var cart = CartClient.fromClient(ingress, "ada");
    var additions = IntStream.range(0, 5).mapToObj(number -> cart.addAsync("tea")).toList();
    additions.forEach(addition -> addition.join());
    assertEquals(5, cart.items().size());
    cart.clear();
    assertEquals(List.of(), cart.items());
  }

  @Test
  void orderShipsAfterOneApprovalWithItsCode() throws InterruptedException {
    var order = OrderClient.fromClient(ingress, "approved");
    order.submit("approved-street");
    while (effects("approve approved").isEmpty()) {
      Thread.sleep(10);
    }
    String mail = effects("approve approved").get(0);
    String code = mail.substring(mail.lastIndexOf(' ') + 1);
    order.decide(new Order.Answer(code, true));
    assertEquals(409, statusOf(() -> order.decide(new Order.Answer(code, false))));
    assertEquals(404, statusOf(() -> order.decide(new Order.Answer("guess", true))));
    assertEquals(400, statusOf(() -> order.decide(new Order.Answer(code, null))));
    assertEquals("approved", order.workflowHandle().attach().response());
    assertEquals(List.of("ship approved-street"), effects("approved-street"));
  }

  @Test
  void orderWithoutAnAnswerExpires() {
    var order = OrderClient.fromClient(ingress, "expired");
    order.submit("expired-street");
    assertEquals("expired", order.workflowHandle().attach().response());
    assertEquals(List.of(), effects("expired-street"));
  }

  @Test
  void failedPurchaseIsUndoneInReverseOrder() {
    var purchase = new Checkout.Purchase("blue-cup", "blue-card", "nowhere");
    assertEquals(422, statusOf(() -> CheckoutClient.fromClient(ingress).buy(purchase)));
    assertEquals(
        List.of("reserve blue-cup", "charge blue-card", "refund blue-card", "release blue-cup"),
        effects("blue"));
  }

  @Test
  void taskIsEnqueuedOnceAndCanBeAwaitedOrCancelled() throws Exception {
    String task = tasks.enqueue("sales", Duration.ZERO);
    assertEquals(task, tasks.enqueue("sales", Duration.ZERO));
    assertEquals("sales.pdf", tasks.result(task));
    assertEquals("costs.pdf", tasks.result(tasks.enqueue("costs", Duration.ofSeconds(1))));
    String unwanted = tasks.enqueue("endless", Duration.ofHours(1));
    assertTrue(tasks.cancel(unwanted));
    assertEquals(409, statusOf(() -> tasks.result(unwanted)));
    assertFalse(tasks.cancel("inv_1fLh126JEvsH3ovl7wRwUasRgDv4rSsH33"));
  }

  @Test
  void taskWithParallelStepsReturnsBothResults() {
    var translations = ReportsClient.fromClient(ingress).translate("menu");
    assertEquals(List.of("menu-fr.pdf", "menu-de.pdf"), translations);
  }

  @Test
  void resultOfRestartedTaskIsThatOfItsSuccessor() throws Exception {
    var incomplete = new Checkout.Purchase("", "", "");
    String task = CheckoutClient.fromClient(ingress).send().buy(incomplete).invocationId();
    var first = assertThrows(IngressException.class, () -> tasks.result(task));
    assertTrue(first.getRequestURI().contains(task));
    var url = URI.create(adminUrl + "/invocations/" + task + "/restart-as-new");
    var restart = HttpRequest.newBuilder(url).method("PATCH", BodyPublishers.noBody()).build();
    assertEquals(
        200, HttpClient.newHttpClient().send(restart, BodyHandlers.ofString()).statusCode());
    var second = assertThrows(IngressException.class, () -> tasks.result(task));
    assertFalse(second.getRequestURI().contains(task));
  }
}
