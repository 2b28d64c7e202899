//! Consumes one subscription's topic on this node.
//!
//! The reader creates a Kafka client, gives it the start offsets and runs a [`Session`] with it. A
//! permanent error ends the session, and the next one starts after a pause. Start at
//! [`Reader::run`].

use std::sync::Arc;
use std::time::Duration;

use abide_pacing::Backoff;
use abide_schema::KafkaProperties;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaError;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::client::{self, ClientEvent, Consumer};
use crate::oauth::{Account, Tokens};
use crate::outages::Cause;
use crate::session::{Session, SessionError};
use crate::start::{self, StartError, StartOffsets};
use crate::state::{RETRY_AFTER, Reader};
use crate::tls_files;

/// How long the client may take to commit offsets and leave its group.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a session ended.
struct Failure {
    reason: String,
    /// Whether the session accepted any record before.
    progress: bool,
}

impl From<String> for Failure {
    fn from(reason: String) -> Self {
        Self { reason, progress: false }
    }
}

impl Reader {
    /// Runs sessions until `stop`.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let id = self.subscription.id;
        let mut backoff = Backoff::new(RETRY_AFTER.0, RETRY_AFTER.1);
        self.with_files =
            tokio::task::block_in_place(|| tls_files::follow(&self.subscription.cluster, &self.properties));
        while !stop.is_cancelled() {
            let end = stop.child_token();
            let failure = match abide_supervisor::catch(self.session_with_files(&end)).await {
                Ok(Ok(())) if end.is_cancelled() => continue,
                Ok(Ok(())) => return,
                Ok(Err(failure)) => failure,
                Err(panic) => format!("panicked {}", panic.description).into(),
            };
            if failure.progress {
                backoff.reset();
            }
            let pause = backoff.next_pause();
            tracing::warn!(subscription = %id, topic = self.subscription.topic, error = failure.reason,
                retry_in = ?pause, "Kafka session failed");
            self.reporter.set(Cause::Client, failure.reason);
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Runs one session with the current TLS files. Cancels `end` when they are replaced.
    async fn session_with_files(&mut self, end: &CancellationToken) -> Result<(), Failure> {
        let Some(with_files) = self.with_files.clone() else {
            return self.session(self.properties.clone(), end).await;
        };
        let usable = with_files.get()?;
        let reads_files = usable.can_be_read && with_files.problem().is_none();
        let properties = if reads_files { &self.properties } else { &usable.with_contents };
        let mut session = std::pin::pin!(self.session(properties.clone(), end));
        tokio::select! {
            ended = &mut session => return ended,
            () = with_files.replacement_of(&usable) => end.cancel(),
        }
        session.await
    }

    /// Runs one session, from creating its client to closing it.
    async fn session(&mut self, mut properties: KafkaProperties, stop: &CancellationToken) -> Result<(), Failure> {
        self.continuity().verdict().map_err(|reused| reused.to_string())?;
        client::check_brokers(&self.properties)?;
        client::limit_prefetch(&mut properties, self.options.memory_bytes);
        client::name_instance(&mut properties, &self.options.node_name);
        let tokens = match Account::take(&mut properties) {
            Some(account) => match stop.run_until_cancelled(Tokens::start(account)).await {
                Some(tokens) => Some(tokens?),
                None => return Ok(()),
            },
            None => None,
        };
        let (sender, events) = mpsc::unbounded_channel();
        let connected = client::connect(
            self.subscription.id.to_string(),
            self.subscription.topic.clone(),
            &properties,
            tokens,
            self.checkpoints(),
            sender,
        );
        let consumer = Arc::new(connected.map_err(|error| client::describe_invalid(&error))?);
        let ended = self.consume(&consumer, events, stop).await;
        let ended = ended.map_err(|failure| Failure { reason: consumer.context().explain(&failure.reason), ..failure });
        close(consumer).await;
        ended
    }

    async fn consume(
        &mut self,
        consumer: &Arc<Consumer>,
        events: mpsc::UnboundedReceiver<ClientEvent>,
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        let Some(started) = stop.run_until_cancelled(self.start(consumer)).await else {
            return Ok(());
        };
        started.map_err(|error| error.to_string())?;
        let mut session = Session::new(self, Arc::clone(consumer), events);
        let ended = session.run(stop).await;
        ended.map_err(|error| Failure {
            reason: match &error {
                SessionError::Client(error) => describe(error),
                other => other.to_string(),
            },
            progress: session.progress,
        })
    }

    /// Loads the offsets. Polls the client meanwhile, so that it can authenticate.
    async fn start(&self, consumer: &Arc<Consumer>) -> Result<(), StartError> {
        let mut start = std::pin::pin!(self.load_offsets(consumer));
        loop {
            let error = tokio::select! {
                start = &mut start => return start,
                polled = consumer.recv() => polled.err(),
            };
            if let Some(error) = error.filter(|error| !client::is_transient(error)) {
                return Err(error.into());
            }
        }
    }

    /// Gives the client the start offsets, and creates the checkpoints.
    async fn load_offsets(&self, consumer: &Arc<Consumer>) -> Result<(), StartError> {
        if start::begins_at_end(&self.properties) {
            let start = StartOffsets::load(&self.metadata, &self.subscription, &self.properties, consumer).await?;
            consumer.context().start.get_or_init(|| start);
        }
        let checkpoints = self.checkpoints();
        checkpoints.create(consumer.context().start.get(), consumer).await
    }
}

fn describe(error: &KafkaError) -> String {
    match error {
        KafkaError::MessageConsumption(code) | KafkaError::MessageConsumptionFatal(code) => {
            format!("cannot read the topic: {code}")
        }
        other => other.to_string(),
    }
}

/// Commits the stored offsets and leaves the group. Dropping the client blocks until the brokers
/// answer, so a separate thread does it.
async fn close(consumer: Arc<Consumer>) {
    let (sender, closed) = oneshot::channel();
    let thread = std::thread::Builder::new().name("kafka-close".to_owned());
    let spawned = thread.spawn(move || {
        // A request for offsets may still use the client on another thread, and would close it too late.
        while Arc::strong_count(&consumer) > 1 {
            std::thread::sleep(Duration::from_millis(10));
        }
        drop(consumer);
        let _ = sender.send(());
    });
    if let Err(error) = spawned {
        tracing::warn!(%error, "cannot start a thread to close the Kafka client; closed it on a runtime thread");
        return;
    }
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, closed).await;
}
