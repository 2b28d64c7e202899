//! Serves a port or a Unix socket. Start at [`Ingress::serve`].

use std::future::ready;
use std::sync::Arc;

use abide_access::{Action, Target};
use abide_ingress_grpc::{Ingestion, IngestionOptions};
use abide_listener::{
    ByteBudget, ClientInfo, Closing, GrpcBody, Handler, HttpServer, Listen, RequestBody, Slot, TcpPort,
};
use abide_partition_client::PartitionClient;
use abide_schema::Schema;
use abide_tls::Tls;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::{Request, Response, header};
use http_body_util::Either;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cors::{self, Body};
use crate::error::IngressError;
use crate::handle::{IngressService, Port, is_health_check};
use crate::options::IngressOptions;
use crate::response;
use crate::status::NodeStatus;
use crate::trace::Client;

/// The HTTP ingress.
pub struct Ingress {
    service: IngressService,
    ingestion: Ingestion,
}

impl Ingress {
    /// Creates an ingress for the handlers of `schema`, which run in `partitions`. Health checks
    /// return `status`. Large bodies take their memory from `budget`.
    pub fn new(
        options: IngressOptions,
        partitions: PartitionClient,
        schema: watch::Receiver<Arc<Schema>>,
        status: Arc<dyn NodeStatus>,
        budget: ByteBudget,
    ) -> Self {
        let ingestion_options = IngestionOptions {
            payload_bytes_max: options.request_bytes_max,
            access: Arc::clone(&options.access),
            secret_headers: options.secret_headers.clone(),
        };
        let ingestion = Ingestion::new(ingestion_options, partitions.clone(), schema.clone());
        Self { service: IngressService::new(options, partitions, schema, status, budget), ingestion }
    }

    /// Serves until `shutdown`. Then closes the listener, waits for requests in progress up to
    /// [`IngressOptions::drain`], and aborts the rest.
    pub async fn serve<L: Listen>(self: Arc<Self>, listener: L, tls: Option<Arc<Tls>>, shutdown: CancellationToken) {
        let options = &self.service.options;
        let limits = options.connections.clone();
        let drain = options.drain;
        let server = Arc::new(HttpServer::new(options.http2_streams_max));
        let requests =
            Arc::new(Requests { ingress: self, port: Port { has_tls: tls.is_some(), shutdown: shutdown.clone() } });
        let closing = Closing::Graceful { drain };
        abide_listener::serve(listener, limits, closing, shutdown, |connection| {
            let server = Arc::clone(&server);
            let requests = Arc::clone(&requests);
            let tls = tls.clone();
            async move {
                let slot = connection.slot();
                match connection.secure(tls.as_deref()).await {
                    Ok(stream) => requests.on_connection(&server, stream, &slot).await,
                    Err(error) => tracing::debug!(%error, "handshake failed"),
                }
            }
        })
        .await;
    }

    /// Does the same as [`Self::serve`] for a TCP port. Generic code is compiled in the crate of its caller, which a
    /// development build does not optimize. This function keeps the path of a call in this crate.
    pub fn serve_port(
        self: Arc<Self>,
        port: TcpPort,
        tls: Option<Arc<Tls>>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.serve(port, tls, shutdown))
    }
}

/// The requests of one port.
struct Requests {
    ingress: Arc<Ingress>,
    port: Port,
}

impl Requests {
    async fn on_connection<S>(self: &Arc<Self>, server: &HttpServer, connection: S, slot: &Arc<Slot>)
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let metrics = &self.ingress.service.metrics;
        metrics.connections_created.increment(1);
        match server.serve(connection, slot, self).await {
            Ok(()) => metrics.connections_dropped.increment(1),
            Err(error) => {
                tracing::debug!(error, "connection failed");
                metrics.connections_broken.increment(1);
            }
        }
    }

    async fn ingest(&self, request: Request<RequestBody>, client: &ClientInfo) -> Response<tonic::body::Body> {
        let Ingress { service, ingestion } = &*self.ingress;
        let (parts, body) = request.into_parts();
        let sender = service.sender(&parts, client, Action::Call).await;
        // The handlers are in the records.
        let access = &service.options.access;
        if let Err(denied) = access.allow(&sender, Action::Call, &Target::Anything) {
            let status = tonic::Status::unauthenticated(denied.to_string());
            return status.into_http();
        }
        let body = GrpcBody::new(body, service.budget.clone());
        let request = Request::from_parts(parts, body);
        let shutdown = self.port.shutdown.clone();
        ingestion.respond(request, sender, shutdown).await
    }

    /// Handles a request to a stream or to any other route of HTTP.
    async fn route(&self, mut request: Request<RequestBody>, client: &ClientInfo) -> Response<Body> {
        let service = &self.ingress.service;
        if let Some(path) = abide_streams::route(request.uri().path()) {
            let response = Box::pin(service.respond_to_stream(request, path, (client, &self.port))).await;
            return response.map(|body| match body {
                Either::Left(complete) => Either::Left(complete),
                Either::Right(events) => Either::Right(tonic::body::Body::new(events)),
            });
        }
        if let Some(address) = client.address.filter(|_| service.options.tracer.is_on()) {
            request.extensions_mut().insert(Client(address));
        }
        service.respond(request, client).await.map(Either::Left)
    }
}

impl Handler for Requests {
    type Body = Body;

    async fn respond(&self, request: Request<RequestBody>, client: &ClientInfo) -> Response<Body> {
        // Monitors send the headers of a browser, and a health check runs nothing.
        if let Err(foreign) = self.ingress.service.options.websites.check(&request, client.address)
            && (request.headers().contains_key(header::ORIGIN) || !is_health_check(request.uri().path()))
        {
            return cors::vary(self.ingress.service.refuse_page(&foreign).map(Either::Left));
        }
        if Ingestion::is_for(&request) {
            let response = Box::pin(self.ingest(request, client)).await;
            return response.map(Either::Right);
        }
        if cors::applies_to(&request) {
            return cors::allow(request, |request| self.route(request, client)).await;
        }
        cors::vary(self.route(request, client).await)
    }

    fn refusal(&self, request: &Request<RequestBody>) -> Option<Response<Body>> {
        if is_health_check(request.uri().path()) {
            return None;
        }
        let refusal = || response::error(&IngressError::TooManyConnections).map(Either::Left);
        let is_allowed = self.ingress.service.options.websites.check(request, None).is_ok();
        if !is_allowed || !cors::applies_to(request) {
            return Some(cors::vary(refusal()));
        }
        let mut head = Request::new(());
        head.method_mut().clone_from(request.method());
        head.headers_mut().clone_from(request.headers());
        let readable = cors::allow(head, |_| ready(refusal())).now_or_never();
        Some(readable.expect("neither the layer nor the refusal waits"))
    }
}

#[cfg(test)]
mod tests;
