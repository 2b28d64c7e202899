//! Merges the routes of all resources and serves them under every version prefix.

use std::sync::Arc;

use abide_access::AccessControl;
use abide_encryption::SecretHeaders;
use abide_invoker::Invoker;
use abide_listener::{
    BodyError, ByteBudget, ClientInfo, Closing, Connection, HttpServer, Limits, Listen, Parties, read_body,
};
use abide_metadata::Metadata;
use abide_partition_client::PartitionClient as Partitions;
use abide_partition_client::streams::Tails;
use abide_schema::Schema;
use abide_tls::Tls;
use axum::Router;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use http::StatusCode;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{DefaultPredicate, NotForContentType, Predicate as _};

use crate::context::{AdminOptions, Context};
use crate::engine::ClusterEngine;
use crate::error::AdminError;
use crate::error_codes::add_missing_code;
use crate::permission::{Policy, Subject};
use crate::routes::table::{ApiVersion, RouteTable};
use crate::routes::{
    batches, cluster, deployments, figures, imports, incident_handler, incidents, invocation_events, invocations,
    kafka_clusters, limits, object_state, openapi, payloads, placement, plans, pruning, query, repairs, replays,
    runners, schedules, search, services, session, subscriptions, summary, system, traffic, web_ui, why,
};
use crate::{authorize, browser, notices, request, unknown_names};
use abide_admin_ports::{MetricsText, Observer, Operator, Sql};

/// Maximum size of a request body, except for a value of a state.
const BODY_BYTES_MAX: usize = 2 << 20;

/// The admin API of one node.
#[derive(Clone)]
pub struct Admin {
    context: Arc<Context>,
}

impl Admin {
    /// Creates the API over the node's parts. `schema` follows the metadata; `metrics` renders `GET /metrics`.
    pub fn new(
        options: AdminOptions,
        metadata: Metadata,
        partitions: Partitions,
        invoker: Arc<Invoker>,
        schema: watch::Receiver<Arc<Schema>>,
        metrics: MetricsText,
    ) -> Self {
        let engine = ClusterEngine { metadata, tails: Tails::new(partitions.clone()), partitions, invoker };
        Self { context: Arc::new(Context::new(options, Box::new(engine), schema, metrics)) }
    }

    /// Adds a query engine. Without it, `POST /query` answers 501.
    #[must_use]
    pub fn with_sql(self, sql: Arc<dyn Sql>) -> Self {
        self.with(|context| context.sql = Some(sql))
    }

    /// Adds an observer of the cluster. Without it, the routes that need one answer 501.
    #[must_use]
    pub fn with_observer(self, observer: Arc<dyn Observer>) -> Self {
        self.with(|context| context.observer = Some(observer))
    }

    /// Adds an operator of the cluster. Without it, the routes that need one answer 501.
    #[must_use]
    pub fn with_operator(self, operator: Arc<dyn Operator>) -> Self {
        self.with(|context| context.operator = Some(operator))
    }

    /// Requires tokens, if `access` does.
    #[must_use]
    pub fn with_access(self, access: Arc<AccessControl>) -> Self {
        self.with(|context| context.access = access)
    }

    /// Encrypts the values of these headers in schedules.
    #[must_use]
    pub fn with_secret_headers(self, secret_headers: SecretHeaders) -> Self {
        self.with(|context| context.secret_headers = secret_headers)
    }

    /// Lets large requests take their memory from `budget`, which the ports of a node share.
    #[must_use]
    pub fn with_budget(self, budget: ByteBudget) -> Self {
        self.with(|context| context.budget = budget)
    }

    fn with(mut self, change: impl FnOnce(&mut Context)) -> Self {
        // The context is not shared before the server starts.
        if let Some(context) = Arc::get_mut(&mut self.context) {
            change(context);
        }
        self
    }

    /// All routes, without a prefix and under the prefix of each version.
    pub fn router(self) -> Router {
        let context = self.context;
        // Clients show the length of a payload before they read it. A compressed response does not have it.
        let compressed = DefaultPredicate::new().and(NotForContentType::const_new("application/octet-stream"));
        let web_ui = if context.options.web_ui { web_ui::router() } else { RouteTable::default() };
        let RouteTable { router, policies, .. } = routes(ApiVersion::Current)
            .nest("/v2", routes(ApiVersion::V2))
            .nest("/v3", routes(ApiVersion::Current))
            .nest("/v4", routes(ApiVersion::Current))
            .nest("/v5", routes(ApiVersion::Current))
            .route("/v1", Policy::View(Subject::Cluster), any(version_1))
            .route("/v1/{*rest}", Policy::View(Subject::Cluster), any(version_1))
            .merge(web_ui);
        router
            .fallback(unknown_route)
            .layer(from_fn(unknown_names::refuse))
            .layer(from_fn(request::warn))
            .layer(from_fn_with_state(context.clone(), receive_body))
            .layer(from_fn_with_state(context.clone(), limit_concurrency))
            .layer(from_fn_with_state(context.clone(), reject_other_websites))
            .layer(from_fn_with_state(context.clone(), require_certificate))
            .layer(from_fn_with_state((context.clone(), Arc::new(policies)), authorize::authorize))
            .layer(map_response(add_missing_code))
            .layer(CompressionLayer::new().compress_when(compressed))
            .with_state(context)
    }

    /// Serves and reports incidents until `shutdown`. Then it accepts no more connections and waits for requests in progress, but no longer
    /// than [`AdminOptions::drain`].
    pub async fn serve<L: Listen>(self, listener: L, tls: Option<Arc<Tls>>, shutdown: CancellationToken) {
        let closing = Closing::Graceful { drain: self.context.options.drain };
        let context = Arc::clone(&self.context);
        let server = Arc::new(HttpServer::new(None));
        let router = Arc::new(self.router());
        let on_connection = |connection: Connection<L::Stream>| {
            let server = Arc::clone(&server);
            let router = Arc::clone(&router);
            let tls = tls.clone();
            async move {
                let slot = connection.slot();
                let served = match connection.secure(tls.as_deref()).await {
                    Ok(stream) => server.serve(stream, &slot, &router).await,
                    Err(error) => Err(error.into()),
                };
                if let Err(error) = served {
                    tracing::debug!(error, "connection of the admin API failed");
                }
            }
        };
        let limits = Limits { connections: context.options.connections.clone(), ..Limits::default() };
        let stopping = shutdown.clone();
        let served = abide_listener::serve(listener, limits, closing, shutdown, on_connection);
        let closed = async {
            stopping.run_until_cancelled(Box::pin(notices::run(&context))).await;
            // These responses would never end, and the shutdown waits for all responses.
            context.watches.close();
        };
        tokio::join!(served, closed);
    }
}

/// The routes of all resources.
fn routes(version: ApiVersion) -> RouteTable {
    RouteTable::default()
        .merge(system::router())
        .merge(openapi::router())
        .merge(session::router())
        .merge(cluster::router())
        .merge(placement::router())
        .merge(query::router())
        .merge(deployments::router(version))
        .merge(pruning::router())
        .merge(traffic::router())
        .merge(replays::router())
        .merge(figures::router())
        .merge(search::router())
        .merge(plans::router())
        .merge(batches::router())
        .merge(why::router())
        .merge(incidents::router())
        .merge(incident_handler::router())
        .merge(runners::router())
        .merge(repairs::router())
        .merge(services::router())
        .merge(object_state::router())
        .merge(invocations::router())
        .merge(imports::router())
        .merge(payloads::router())
        .merge(crate::routes::streams::router())
        .merge(summary::router())
        .merge(invocation_events::router())
        .merge(kafka_clusters::router())
        .merge(subscriptions::router())
        .merge(limits::router())
        .merge(schedules::router())
}

/// New users send calls to this port, because the web UI has it.
async fn unknown_route(State(context): State<Arc<Context>>) -> AdminError {
    let ingress = context.options.ingress_endpoint.as_deref();
    AdminError::UnknownRoute(ingress.unwrap_or("another node").to_owned())
}

async fn version_1() -> (StatusCode, &'static str) {
    let text = "Unsupported Admin API version V1. This server supports versions between V2 and V5.";
    (StatusCode::BAD_REQUEST, text)
}

async fn limit_concurrency(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let is_probe = request.uri().path() == "/health";
    let permits = context.request_permits.as_ref().filter(|_| !is_probe);
    let permit = permits.map(Semaphore::try_acquire);
    match permit.transpose() {
        Ok(_permit) => next.run(request).await,
        Err(_) => AdminError::TooManyRequests.into_response(),
    }
}

/// Rejects clients without a certificate of the cluster, if the configuration says so. Unix sockets have permissions
/// instead.
async fn require_certificate(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let client = request.extensions().get::<ClientInfo>();
    let is_known = client.is_some_and(|client| client.address.is_none() || client.role().is_some());
    // Load balancers check the health without a certificate.
    let is_open = matches!(request.uri().path(), "/health" | "/version");
    if !context.options.require_certificate || is_known || is_open {
        next.run(request).await
    } else {
        AdminError::NoCertificate.into_response()
    }
}

/// Receives the body before the request is handled. A slow client then occupies nothing else, and all bodies share one
/// budget of memory.
async fn receive_body(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    if body.is_end_stream() {
        return next.run(Request::from_parts(parts, body)).await;
    }
    let value_bytes_max = context.options.state_value_bytes_max;
    let bytes_max = if object_state::is_value(&parts) {
        value_bytes_max
    } else if imports::is_import(&parts) {
        base64::encoded_len(value_bytes_max, true).unwrap_or(usize::MAX).saturating_add(BODY_BYTES_MAX)
    } else {
        BODY_BYTES_MAX
    };
    match read_body(body, bytes_max, &context.budget, || Parties::only("admin")).await {
        Ok((body, _memory)) => {
            let request = Request::from_parts(parts, Body::from(body));
            next.run(request).await
        }
        Err(BodyError::NoMemory(_)) => AdminError::TooManyRequests.into_response(),
        Err(BodyError::TooLong) => AdminError::BodyTooLong(bytes_max).into_response(),
        Err(BodyError::Stalled) => AdminError::BodyStalled.into_response(),
        Err(error @ BodyError::Broken(_)) => AdminError::Body(error.to_string()).into_response(),
    }
}

async fn reject_other_websites(State(context): State<Arc<Context>>, request: Request, next: Next) -> Response {
    let hosts = &context.options.hosts;
    match browser::check(request.method(), request.uri(), request.headers(), hosts) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

#[cfg(test)]
mod tests;
