package recipes;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import dev.restate.client.Client;
import dev.restate.client.IngressException;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;

/** Enqueues, awaits and cancels tasks from a web request. Inject it into your controller. */
@Component
public class Tasks {
  private static final String CANCEL = "/internal/invocations_batch_operations/cancel";

  private final ObjectMapper json = new ObjectMapper();
  private final HttpClient http = HttpClient.newHttpClient();
  private final Client ingress;
  private final String adminUrl;

  Tasks(Client ingress, @Value("${ABIDE_ADMIN_URL:http://localhost:9070}") String adminUrl) {
    this.ingress = ingress;
    this.adminUrl = adminUrl;
  }

  /** Starts a task, and returns its ID. */
  public String enqueue(String name, Duration delay) {
    var queue = ReportsClient.fromClient(ingress).send();
    return queue.build(name, delay, request -> request.idempotencyKey(name)).invocationId();
  }

  /**
   * Waits for a task. A task that has failed keeps that result. After a repair, the failure names
   * the invocation that has taken over.
   */
  public String result(String id) throws IOException {
    try {
      return ingress.invocationHandle(id, String.class).attach().response();
    } catch (IngressException failure) {
      byte[] body = failure.getResponseBody();
      JsonNode successor = body == null ? null : json.readTree(body).get("restartedAs");
      if (successor == null) {
        throw failure;
      }
      return result(successor.asText());
    }
  }

  /**
   * Returns false if the task is unknown, or is already being cancelled. A batch skips such a task,
   * so this request is safe to repeat.
   */
  public boolean cancel(String id) throws IOException, InterruptedException {
    String batch = json.writeValueAsString(Map.of("invocation_ids", List.of(id)));
    var request =
        HttpRequest.newBuilder(URI.create(adminUrl + CANCEL))
            .header("content-type", "application/json")
            .POST(BodyPublishers.ofString(batch));
    var response = http.send(request.build(), BodyHandlers.ofString());
    if (response.statusCode() != 200) {
      throw new IOException("cannot cancel " + id + ": " + response.body());
    }
    return !json.readTree(response.body()).path("succeeded").isEmpty();
  }
}
