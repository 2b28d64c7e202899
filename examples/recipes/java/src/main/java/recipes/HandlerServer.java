package recipes;

import dev.restate.sdk.auth.signing.RestateRequestIdentityVerifier;
import dev.restate.sdk.endpoint.Endpoint;
import dev.restate.sdk.http.vertx.HttpEndpointRequestHandler;
import dev.restate.sdk.http.vertx.RestateHttpServer;
import dev.restate.sdk.springboot.RestateComponent;
import dev.restate.sdk.springboot.RestateEndpointProperties;
import dev.restate.sdk.springboot.RestateHttpServerProperties;
import dev.restate.sdk.springboot.RestateServiceConfigurator;
import io.netty.util.NetUtil;
import io.vertx.core.Future;
import io.vertx.core.Vertx;
import java.util.concurrent.CompletionException;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.ApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.stereotype.Component;

/**
 * Serves the handlers of all services. It replaces {@code @EnableRestate}, whose server always
 * listens on all addresses, so that anyone in the network could run a handler. That server also
 * cuts running steps when it stops.
 */
@Component
@EnableConfigurationProperties({RestateEndpointProperties.class, RestateHttpServerProperties.class})
class HandlerServer implements SmartLifecycle {
  private final ApplicationContext context;
  private final RestateEndpointProperties sdk;
  private final RestateHttpServerProperties http;

  /** Null while the server is stopped. */
  private volatile Vertx vertx;

  private volatile GracefulStop gracefulStop;

  HandlerServer(
      ApplicationContext context, RestateEndpointProperties sdk, RestateHttpServerProperties http) {
    this.context = context;
    this.sdk = sdk;
    this.http = http;
  }

  @Override
  public void start() {
    var handler =
        HttpEndpointRequestHandler.fromEndpoint(endpoint(), http.isDisableBidirectionalStreaming());
    vertx = Vertx.vertx();
    var server = RestateHttpServer.fromHandler(vertx, handler);
    gracefulStop = new GracefulStop(server);
    try {
      await(server.listen(http.getPort(), host()));
    } catch (CompletionException error) {
      // The threads of Vert.x would keep the process alive.
      stop();
      throw new IllegalStateException("cannot listen at port " + http.getPort(), error.getCause());
    }
  }

  @Override
  public void stop() {
    await(gracefulStop.begin());
    await(vertx.close());
    vertx = null;
  }

  @Override
  public boolean isRunning() {
    return vertx != null;
  }

  /** Ignores names, because some shells set HOST to the machine's name. */
  private String host() {
    String host = context.getEnvironment().getProperty("restate.sdk.http.host", "");
    boolean isIp = NetUtil.isValidIpV4Address(host) || NetUtil.isValidIpV6Address(host);
    return isIp ? host : "127.0.0.1";
  }

  private Endpoint endpoint() {
    Endpoint.Builder endpoint = Endpoint.builder();
    for (String name : context.getBeanNamesForAnnotation(RestateComponent.class)) {
      endpoint.bind(context.getBean(name), configuratorOf(name));
    }
    String key = sdk.getIdentityKey();
    if (key != null) {
      endpoint.withRequestIdentityVerifier(RestateRequestIdentityVerifier.fromKey(key));
    }
    if (sdk.isEnablePreviewContext()) {
      endpoint.enablePreviewContext();
    }
    return endpoint.build();
  }

  /** The bean that the annotation of a service names as its {@code configuration}. */
  private RestateServiceConfigurator configuratorOf(String service) {
    String name = context.findAnnotationOnBean(service, RestateComponent.class).configuration();
    return name.isEmpty() ? options -> {} : context.getBean(name, RestateServiceConfigurator.class);
  }

  private static void await(Future<?> future) {
    future.toCompletionStage().toCompletableFuture().join();
  }
}
