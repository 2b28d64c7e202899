package recipes;

import io.vertx.core.Future;
import io.vertx.core.Promise;
import io.vertx.core.http.Http2Settings;
import io.vertx.core.http.HttpConnection;
import io.vertx.core.http.HttpServer;
import io.vertx.core.http.HttpServerRequest;
import io.vertx.core.http.HttpVersion;
import java.util.HashSet;
import java.util.Set;

/**
 * Lets running steps finish before a server closes. The method {@code shutdown} of a connection
 * does not fit, because it can cut the last response off.
 */
final class GracefulStop {
  /** The connections with HTTP/2. Abide closes each of them after its last response. */
  private final Set<HttpConnection> connections = new HashSet<>();

  /** The open requests with HTTP/1.1, such as those of nginx. */
  private final Set<HttpServerRequest> requests = new HashSet<>();

  private final Promise<Void> drained = Promise.promise();
  private boolean hasBegun;

  /** Follows the requests of a server that does not listen yet. */
  GracefulStop(HttpServer server) {
    var handler = server.requestHandler();
    server.connectionHandler(this::closeIfLate);
    server.requestHandler(request -> {
      if (admit(request)) {
        handler.handle(request);
      }
    });
  }

  /** Refuses new requests. The result completes when the open ones have ended. */
  synchronized Future<Void> begin() {
    hasBegun = true;
    connections.forEach(GracefulStop::sendGoAway);
    completeIfDrained();
    return drained.future();
  }

  /** Vert.x cannot close its port without cutting all connections. */
  private synchronized void closeIfLate(HttpConnection connection) {
    if (hasBegun) {
      connection.close();
    }
  }

  private synchronized boolean admit(HttpServerRequest request) {
    HttpConnection connection = request.connection();
    if (connections.contains(connection)) {
      return true;
    }
    if (hasBegun) {
      connection.close();
      return false;
    }
    if (request.version() == HttpVersion.HTTP_2) {
      connections.add(connection);
      connection.closeHandler(_ -> remove(connections, connection));
    } else {
      requests.add(request);
      request.response().endHandler(_ -> remove(requests, request));
    }
    return true;
  }

  private synchronized <T> void remove(Set<T> open, T ended) {
    open.remove(ended);
    completeIfDrained();
  }

  private void completeIfDrained() {
    if (hasBegun && connections.isEmpty() && requests.isEmpty()) {
      drained.tryComplete();
    }
  }

  /**
   * Asks Abide to continue each handler on another process. Vert.x can cut all requests of a
   * connection if a new one crosses its GOAWAY, so Abide must first confirm that it sends no more.
   */
  private static void sendGoAway(HttpConnection connection) {
    var noRequests = new Http2Settings().setMaxConcurrentStreams(0);
    connection.updateSettings(noRequests).onComplete(_ -> connection.goAway(0));
  }
}
