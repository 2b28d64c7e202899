//! One stream: receives records, delivers them to their partitions, and reports what is accepted.
//!
//! The session is the state of the response's body, so that a client that disconnects frees it.
//! Start at [`Session::next_response`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_access::{AccessControl, Action, Denied, Handler, Sender, Target};
use abide_encryption::SecretHeaders;
use abide_partition_client::PartitionClient;
use abide_partition_client::api::{NewInvocation, Produced, Producer};
use abide_partition_client::source::Source;
use abide_schema::Schema;
use abide_types::{PartitionId, Timestamp, check_name};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_128;

use crate::metrics::Metrics;
use crate::proto::ingestion_request::Payload;
use crate::proto::ingestion_response::Response as Kind;
use crate::proto::{
    DeduplicationMode, IngestionDefaults, IngestionInvocation, IngestionRequest, IngestionResponse, IngestionStart,
    WindowUpdate,
};
use crate::record;
use crate::rejection::Rejection;

/// What a client may send before the first response. Part of the interface.
const FIRST_WINDOW: i64 = 32 * 1024;
/// What a client may send without waiting afterwards. A larger window is faster over long distances
/// and takes more memory.
const WINDOW: i64 = 256 * 1024;
/// Maximum size of the records that a leader proposes together.
const BATCH_BYTES_MAX: usize = 1024 * 1024;
/// A stream receives nothing while its records take this much. The window does not count their copies of the defaults.
const HELD_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What all streams share.
pub(crate) struct Context {
    pub(crate) partitions: PartitionClient,
    pub(crate) schema: watch::Receiver<Arc<Schema>>,
    pub(crate) access: Arc<AccessControl>,
    pub(crate) secret_headers: SecretHeaders,
    pub(crate) metrics: Metrics,
}

/// The client of one stream.
pub(crate) struct Client {
    pub(crate) sender: Sender,
    /// Ends the stream.
    pub(crate) shutdown: CancellationToken,
    pub(crate) _permit: OwnedSemaphorePermit,
}

/// The state of one stream.
pub(crate) struct Session<R> {
    requests: R,
    context: Arc<Context>,
    client: Client,
    phase: Phase,
    /// Why the stream ends, if not because the client has ended it.
    rejection: Option<Rejection>,
    /// Without a producer, duplicates are not recognized.
    producer: Option<Producer>,
    defaults: IngestionDefaults,
    source: Source<Produced>,
    deliveries: FuturesUnordered<BoxFuture<'static, Accepted>>,
    /// The size of the records that are not accepted yet, with their defaults.
    held_bytes: usize,
    /// What each of them has taken from the window, by offset.
    sent_bytes: BTreeMap<i64, usize>,
    /// The bytes that the client may still send.
    window: i64,
    /// By how much the window grows with the next response.
    growth: i64,
    last_offset: Option<u64>,
    committed: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waits for Start.
    Opened,
    /// Receives records.
    Started,
    /// Waits until the received records are accepted.
    Ending,
}

/// Records that a partition has accepted.
struct Accepted {
    by: PartitionId,
    offsets: Vec<i64>,
    bytes: usize,
}

impl<R> Session<R>
where
    R: Stream<Item = Result<IngestionRequest, Status>> + Unpin,
{
    pub(crate) fn new(requests: R, context: Arc<Context>, client: Client) -> Self {
        Self {
            requests,
            context,
            client,
            phase: Phase::Opened,
            rejection: None,
            producer: None,
            defaults: IngestionDefaults::default(),
            source: Source::default(),
            deliveries: FuturesUnordered::new(),
            held_bytes: 0,
            sent_bytes: BTreeMap::new(),
            window: FIRST_WINDOW,
            growth: WINDOW - FIRST_WINDOW,
            last_offset: None,
            committed: None,
        }
    }

    /// The next message for the client; `None` at the end of the stream.
    pub(crate) async fn next_response(&mut self) -> Option<IngestionResponse> {
        loop {
            let receives = self.phase != Phase::Ending;
            if !receives && self.deliveries.is_empty() {
                return self.last_response();
            }
            let received = tokio::select! {
                biased;
                Some(accepted) = self.deliveries.next() => return Some(self.on_accepted(&accepted)),
                () = self.client.shutdown.cancelled(), if receives => Err(Rejection::ShuttingDown),
                request = self.requests.next(), if receives && self.held_bytes < HELD_BYTES_MAX => self.on_request(request),
            };
            if let Err(rejection) = received {
                self.phase = Phase::Ending;
                self.rejection = Some(rejection);
            }
        }
    }

    fn last_response(&mut self) -> Option<IngestionResponse> {
        let rejection = self.rejection.take()?;
        tracing::debug!(%rejection, "ingestion ends early");
        Some(IngestionResponse { last_committed: self.committed, response: Some(Kind::Error((&rejection).into())) })
    }

    fn on_request(&mut self, request: Option<Result<IngestionRequest, Status>>) -> Result<(), Rejection> {
        let violation = |text: &str| Err(Rejection::Protocol(text.to_owned()));
        let payload = match request {
            Some(Ok(request)) => request.payload,
            // For example, the message is too large.
            Some(Err(status)) => return violation(status.message()),
            None if self.phase == Phase::Started => {
                self.phase = Phase::Ending;
                return Ok(());
            }
            None => None,
        };
        match (self.phase, payload) {
            (Phase::Opened, Some(Payload::Start(start))) => self.on_start(start),
            (Phase::Opened, _) => violation("the first message must be `start`"),
            (_, Some(Payload::Start(_))) => violation("`start` was sent twice"),
            (_, Some(Payload::Defaults(defaults))) => self.on_defaults(defaults),
            (_, Some(Payload::Invocation(record))) => self.on_record(record),
            (_, None) => violation("a message is empty"),
        }
    }

    fn on_start(&mut self, start: IngestionStart) -> Result<(), Rejection> {
        self.producer = match start.deduplication_mode() {
            DeduplicationMode::Disabled => None,
            DeduplicationMode::OffsetBased if start.producer_id.is_empty() => {
                let text = "deduplication requires a `producer_id`".to_owned();
                return Err(Rejection::Protocol(text));
            }
            DeduplicationMode::OffsetBased => Some(producer(&start.producer_id)),
        };
        tracing::debug!(producer = start.producer_id, client = start.integration, "ingestion starts");
        self.phase = Phase::Started;
        self.on_defaults(start.defaults.unwrap_or_default())
    }

    fn on_defaults(&mut self, defaults: IngestionDefaults) -> Result<(), Rejection> {
        if let Some(scope) = &defaults.scope {
            check_name(scope).map_err(Rejection::Defaults)?;
        }
        self.defaults = defaults;
        Ok(())
    }

    fn on_record(&mut self, record: IngestionInvocation) -> Result<(), Rejection> {
        let offset = record.offset;
        if self.last_offset.is_some_and(|last| offset <= last) {
            return Err(Rejection::Protocol("offsets must increase".to_owned()));
        }
        let Ok(position) = i64::try_from(offset) else {
            let text = format!("the offset {offset} is too large, the limit is {}", i64::MAX);
            return Err(Rejection::Protocol(text));
        };
        if self.window <= 0 {
            let text = "the client exceeded its flow control window".to_owned();
            return Err(Rejection::Protocol(text));
        }
        let bytes = record.encoded_len();
        self.window = self.window.saturating_sub(signed(bytes));
        self.last_offset = Some(offset);
        let unique = match &self.producer {
            Some(producer) => unique(producer, offset),
            None => rand::random(),
        };
        let now = Timestamp::from_system(abide_clock::time_of_day());
        let invocation = {
            let schema = self.context.schema.borrow();
            let keys = self.context.partitions.service_keys();
            record::invocation(record, &self.defaults, &schema, keys, unique, now)
        };
        let rejection = |reason| Rejection::Record { offset, reason };
        let mut produced = invocation.map_err(rejection)?;
        let allowed = self.allow(&produced.invocation);
        allowed.map_err(|denied| rejection(denied.into()))?;
        produced.invocation.client = self.client.sender.client().map(str::to_owned);
        let secret_headers = &self.context.secret_headers;
        secret_headers.encrypt(&mut produced.invocation.headers);
        let to = self.context.partitions.partition_of(&produced.invocation.id);
        let held_bytes = bytes + self.defaults.encoded_len();
        self.held_bytes += held_bytes;
        self.sent_bytes.insert(position, bytes);
        self.source.push(position, to, held_bytes, produced);
        self.deliver(to);
        Ok(())
    }

    /// Checks whether the client may call the handler.
    fn allow(&self, invocation: &NewInvocation) -> Result<(), Denied> {
        let target = Target::Handler(Handler {
            service: &invocation.target.service,
            handler: Some(&invocation.target.handler),
            scope: invocation.concurrency_scope.as_ref().map(|scoped| scoped.scope.as_str()),
        });
        let Context { access, .. } = &*self.context;
        access.allow(&self.client.sender, Action::Call, &target)
    }

    /// Delivers the waiting records of a partition, unless a batch is in flight.
    fn deliver(&mut self, to: PartitionId) {
        let Some(batch) = self.source.next_batch(to, BATCH_BYTES_MAX) else {
            return;
        };
        let context = Arc::clone(&self.context);
        let producer = self.producer.clone();
        self.deliveries.push(Box::pin(async move {
            let Context { partitions, metrics, .. } = &*context;
            let outcome = partitions.deliver(producer.as_ref(), &batch).await;
            metrics.accepted.increment(batch.messages.len() as u64);
            metrics.duplicates.increment(outcome.known.into());
            Accepted { by: batch.to, offsets: batch.offsets, bytes: batch.bytes }
        }));
    }

    fn on_accepted(&mut self, accepted: &Accepted) -> IngestionResponse {
        let committed = self.source.accepted(accepted.by, &accepted.offsets);
        self.committed = committed.map(i64::unsigned_abs).or(self.committed);
        self.deliver(accepted.by);
        self.held_bytes -= accepted.bytes;
        let sent_bytes = accepted.offsets.iter().filter_map(|offset| self.sent_bytes.remove(offset)).sum();
        let increment = signed(sent_bytes) + std::mem::take(&mut self.growth);
        self.window += increment;
        IngestionResponse {
            last_committed: self.committed,
            response: Some(Kind::WindowUpdate(WindowUpdate {
                increment_bytes: u32::try_from(increment).unwrap_or(u32::MAX),
            })),
        }
    }
}

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The identity of a producer, which differs from those of subscriptions.
fn producer(id: &str) -> Producer {
    let identity = [b"ingestion\xFF", id.as_bytes()].concat();
    Producer { id: Bytes::copy_from_slice(&xxh3_128(&identity).to_be_bytes()), subscription: None }
}

/// The same number each time that a record is sent.
fn unique(producer: &Producer, offset: u64) -> u128 {
    let identity = [&producer.id[..], &offset.to_be_bytes()].concat();
    xxh3_128(&identity)
}
