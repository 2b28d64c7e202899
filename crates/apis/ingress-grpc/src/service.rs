//! The gRPC service. Start at [`Ingestion::respond`].

use std::sync::Arc;

use abide_access::{AccessControl, Sender};
use abide_encryption::SecretHeaders;
use abide_partition_client::PartitionClient;
use abide_schema::Schema;
use bytes::Bytes;
use futures::stream::BoxStream;
use http::header::CONTENT_TYPE;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::codegen::{Body, Service as _, StdError};
use tonic::server::NamedService;
use tonic::{Request, Response, Status, Streaming};

use crate::metrics::Metrics;
use crate::proto::ingestion_svc_server::{IngestionSvc, IngestionSvcServer};
use crate::proto::{IngestionRequest, IngestionResponse};
use crate::session::{Client, Context, Session};

/// Maximum number of concurrent streams. Each can hold the records of its window in memory.
const STREAMS_MAX: usize = 1000;
/// The part of a message besides the payload.
const MESSAGE_OVERHEAD: usize = 64 * 1024;

/// Limits and protection of the ingestion API.
pub struct IngestionOptions {
    /// Records with a larger payload are rejected.
    pub payload_bytes_max: usize,
    /// Decides which handlers a client may call.
    pub access: Arc<AccessControl>,
    /// Headers whose values are encrypted in journals.
    pub secret_headers: SecretHeaders,
}

type Server = IngestionSvcServer<Sessions>;

/// The ingestion API. Cheap to clone.
#[derive(Clone)]
pub struct Ingestion {
    server: Server,
}

impl Ingestion {
    /// Creates the API for the handlers of `schema`, which run in `partitions`.
    pub fn new(options: IngestionOptions, partitions: PartitionClient, schema: watch::Receiver<Arc<Schema>>) -> Self {
        let message_bytes_max = options.payload_bytes_max.saturating_add(MESSAGE_OVERHEAD);
        let sessions = Sessions {
            permits: Arc::new(Semaphore::new(STREAMS_MAX)),
            context: Arc::new(Context {
                partitions,
                schema,
                access: options.access,
                secret_headers: options.secret_headers,
                metrics: Metrics::new(),
            }),
        };
        Self { server: Server::new(sessions).max_decoding_message_size(message_bytes_max) }
    }

    /// Whether a request is for this API.
    pub fn is_for<B>(request: &http::Request<B>) -> bool {
        let path = request.uri().path().strip_prefix('/');
        path.and_then(|path| path.strip_prefix(Server::NAME)).is_some_and(|method| method.starts_with('/'))
            && request
                .headers()
                .get(CONTENT_TYPE)
                .is_some_and(|content_type| content_type.as_bytes().starts_with(b"application/grpc"))
    }

    /// Handles a request of `sender`, who may call at least one handler. Its stream ends after `shutdown`.
    pub async fn respond<B>(
        &self,
        mut request: http::Request<B>,
        sender: Sender,
        shutdown: CancellationToken,
    ) -> http::Response<tonic::body::Body>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError> + Send + 'static,
    {
        request.extensions_mut().insert(sender);
        request.extensions_mut().insert(shutdown);
        let Ok(response) = self.server.clone().call(request).await;
        response
    }
}

struct Sessions {
    permits: Arc<Semaphore>,
    context: Arc<Context>,
}

#[tonic::async_trait]
impl IngestionSvc for Sessions {
    type IngestStream = BoxStream<'static, Result<IngestionResponse, Status>>;

    async fn ingest(
        &self,
        request: Request<Streaming<IngestionRequest>>,
    ) -> Result<Response<Self::IngestStream>, Status> {
        let permit = self
            .permits
            .clone()
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("too many streams, retry later"))?;
        let extensions = request.extensions();
        let sender = extensions.get::<Sender>().cloned();
        let shutdown = extensions.get::<CancellationToken>().cloned();
        let client = Client {
            sender: sender.unwrap_or_else(Sender::unchecked),
            shutdown: shutdown.unwrap_or_default(),
            _permit: permit,
        };
        let session = Session::new(request.into_inner(), Arc::clone(&self.context), client);
        let responses = futures::stream::unfold(session, |mut session| async {
            let response = session.next_response().await?;
            Some((Ok(response), session))
        });
        Ok(Response::new(Box::pin(responses)))
    }
}
