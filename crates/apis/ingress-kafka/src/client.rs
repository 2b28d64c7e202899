//! The Kafka client of one subscription: its configuration and the events that it reports.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use abide_schema::{BROKERS, KafkaProperties};
use abide_types::credentials::{has_user, masked_address};
use rdkafka::client::OAuthToken;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext, Rebalance, StreamConsumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{ClientContext, Offset, Statistics, TopicPartitionList};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::checkpoints::Checkpoints;
use crate::health::{Sample, has_consumer_protocol};
use crate::oauth::Tokens;
use crate::requests::{REQUEST_TIMEOUT, offsets, partition_list};
use crate::start::{self, StartOffsets};

/// The least that a client fetches in advance. One response of a broker can have this size anyway.
const PREFETCH_KIB_MIN: usize = 1024;
/// The most that a client fetches in advance. More would use memory without reading faster.
const PREFETCH_KIB_MAX: usize = 16 * 1024;
/// Defaults that differ from those of librdkafka.
const DEFAULTS: [(&str, &str); 3] = [
    // By default, a client without brokers begins again 19 times a second, each time with a warning. The reader
    // replaces such a client instead.
    ("metadata.recovery.strategy", "none"),
    // The default of one second delays reading after the queue was full.
    ("fetch.queue.backoff.ms", "20"),
    // The default finds new partitions after five minutes.
    ("topic.metadata.refresh.interval.ms", "10000"),
];
/// Defaults that the client sets unless the broker decides them (`group.protocol=consumer`).
const SESSIONS: [(&str, &str); 2] = [
    // After this time, the partitions of a failed node are assigned to other nodes.
    ("session.timeout.ms", "10000"),
    ("heartbeat.interval.ms", "2000"),
];
/// Properties that a subscription cannot override: the reader stores offsets, the client commits
/// them, and its statistics show lag and outages.
const FORCED: [(&str, &str); 3] =
    [("enable.auto.commit", "true"), ("enable.auto.offset.store", "false"), ("statistics.interval.ms", "2000")];
/// Properties that name the certificate authorities of the brokers.
const AUTHORITY_PROPERTIES: [&str; 2] = ["ssl.ca.location", "ssl.ca.pem"];
/// Environment variables that name them for OpenSSL.
const AUTHORITY_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];

pub(crate) type Consumer = StreamConsumer<Context>;

/// Where an assignment begins.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Begin {
    /// Records before this offset are older than the subscription, or done. `None` if it wants all.
    pub(crate) start: Option<i64>,
    /// The offset that the group has committed. `None` after a rewind, because later records can be accepted already.
    pub(crate) committed: Option<i64>,
}

/// What the client reports besides records. The rate is limited by rebalances and the statistics
/// interval.
pub(crate) enum ClientEvent {
    /// These partitions were assigned to this consumer.
    Assigned(BTreeMap<i32, Begin>),
    /// These partitions were taken away from this consumer.
    Revoked(Vec<i32>),
    /// The client's lag and connections.
    Sample(Sample),
    /// An assignment could not be prepared. The session must end before it uses another record.
    Failed(KafkaError),
}

/// Forwards the client's callbacks to the reader and its messages to the log.
pub(crate) struct Context {
    subscription: String,
    topic: String,
    events: mpsc::UnboundedSender<ClientEvent>,
    /// Only for brokers that use OAuth.
    tokens: Option<Tokens>,
    checkpoints: Checkpoints,
    /// Set before the client joins its group, if the subscription begins at the end of the topic.
    pub(crate) start: OnceLock<StartOffsets>,
    /// The client's description of its last error. Its results contain only a code.
    last_error: Mutex<Option<String>>,
}

/// Creates the client of a subscription. It connects in the background.
pub(crate) fn connect(
    subscription: String,
    topic: String,
    properties: &KafkaProperties,
    tokens: Option<Tokens>,
    checkpoints: Checkpoints,
    events: mpsc::UnboundedSender<ClientEvent>,
) -> KafkaResult<Consumer> {
    let is_set = |name: &&str| std::env::var_os(name).is_some();
    let config = config(properties, AUTHORITY_VARIABLES.iter().any(is_set));
    config.create_with_context(Context {
        subscription,
        topic,
        events,
        tokens,
        checkpoints,
        start: OnceLock::new(),
        last_error: Mutex::new(None),
    })
}

/// Rejects brokers with a user. The client would take it for a part of the host, and quote the password in each error.
pub(crate) fn check_brokers(properties: &KafkaProperties) -> Result<(), String> {
    let mut lists = BROKERS.iter().filter_map(|name| properties.get(*name));
    let Some(brokers) = lists.find(|brokers| has_user(brokers)) else {
        return Ok(());
    };
    Err(format!(
        "invalid brokers '{}': use host:port, and set sasl.username and sasl.password",
        masked_address(brokers)
    ))
}

/// Limits the records that a client fetches in advance to its share of the memory, unless `properties` has a limit.
///
/// After an outage, all subscriptions are behind and fill their queues at once. With the largest queue each, 30 of them
/// would take 480 MiB. The limit of a running client cannot change.
pub(crate) fn limit_prefetch(properties: &mut KafkaProperties, share_bytes: usize) {
    let kib = (share_bytes / 1024).clamp(PREFETCH_KIB_MIN, PREFETCH_KIB_MAX);
    properties.entry("queued.max.messages.kbytes".to_owned()).or_insert_with(|| kib.to_string());
}

/// Makes a static member's id unique to this node. Kafka lets consumers with the same id displace each other.
pub(crate) fn name_instance(properties: &mut KafkaProperties, node_name: &str) {
    if let Some(id) = properties.get_mut("group.instance.id") {
        *id = format!("{id}-{node_name}");
    }
}

fn config(properties: &KafkaProperties, environment_has_authorities: bool) -> ClientConfig {
    let mut config = ClientConfig::new();
    let sessions = if has_consumer_protocol(properties) { &[][..] } else { &SESSIONS[..] };
    for (name, value) in DEFAULTS.iter().chain(sessions) {
        config.set(*name, *value);
    }
    let is_set = |name: &&str| properties.contains_key(*name);
    if !environment_has_authorities && !AUTHORITY_PROPERTIES.iter().any(is_set) {
        // OpenSSL knows only the location of the distribution on which it was built.
        config.set("ssl.ca.location", "probe");
    }
    for (name, value) in properties {
        config.set(name, value);
    }
    for (name, value) in FORCED {
        config.set(name, value);
    }
    if start::begins_at_end(properties) {
        // The start offsets replace this property. What remains are later partitions and offsets
        // that retention has deleted, and `latest` would skip their records.
        config.remove(start::RESET_PROPERTIES[1]);
        config.set(start::RESET_PROPERTIES[0], "earliest");
    }
    config.set_log_level(RDKafkaLogLevel::Info);
    config
}

/// Omits the value of an invalid property, which may be a secret.
pub(crate) fn describe_invalid(error: &KafkaError) -> String {
    match error {
        KafkaError::ClientConfig(_, cause, name, _) => {
            format!("invalid property '{name}': {cause}")
        }
        other => other.to_string(),
    }
}

/// Whether the client recovers from the error without help.
pub(crate) fn is_transient(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure, NodeUpdate, OperationTimedOut, Resolve};
    matches!(
        error,
        KafkaError::PartitionEOF(_)
            | KafkaError::MessageConsumption(
                AllBrokersDown | BrokerTransportFailure | NodeUpdate | OperationTimedOut | Resolve
            )
    )
}

impl Context {
    fn send(&self, event: ClientEvent) {
        // Fails only after the reader has ended.
        let _ = self.events.send(event);
    }

    /// Adds the client's last error to the description of a failure.
    pub(crate) fn explain(&self, failure: &str) -> String {
        match &*self.last_error() {
            Some(error) => format!("{failure}: {error}"),
            None => failure.to_owned(),
        }
    }

    /// Keeps an error that has passed out of later explanations.
    pub(crate) fn forget_error(&self) {
        *self.last_error() = None;
    }

    fn last_error(&self) -> MutexGuard<'_, Option<String>> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares partitions that are about to be assigned.
    fn prepare(
        &self,
        consumer: &BaseConsumer<Self>,
        partitions: &TopicPartitionList,
    ) -> KafkaResult<BTreeMap<i32, Begin>> {
        let numbers = numbers(partitions);
        if numbers.is_empty() || self.events.is_closed() {
            return Ok(BTreeMap::new());
        }
        let list = || partition_list(&self.topic, numbers.iter().copied());
        // A partition stays paused across rebalances. Resuming it later would rewind the fetcher.
        consumer.resume(&list())?;
        let mut committed = offsets(&consumer.committed_offsets(list(), REQUEST_TIMEOUT)?)?;
        let rewinds = Handle::current().block_on(self.checkpoints.rewinds(&numbers, &committed));
        self.rewind(consumer, &rewinds)?;
        committed.extend(&rewinds);
        let starts = match self.start.get() {
            Some(start) => start.apply(consumer, &self.topic, partitions, &committed)?,
            None => BTreeMap::new(),
        };
        let begin = |number: i32| match rewinds.get(&number) {
            Some(checkpoint) => Begin { start: Some(*checkpoint), committed: None },
            None => Begin { start: starts.get(&number).copied(), committed: committed.get(&number).copied() },
        };
        Ok(numbers.iter().map(|number| (*number, begin(*number))).collect())
    }

    /// Commits earlier offsets for partitions that are about to be assigned. The client then begins there.
    fn rewind(&self, consumer: &BaseConsumer<Self>, rewinds: &BTreeMap<i32, i64>) -> KafkaResult<()> {
        if rewinds.is_empty() {
            return Ok(());
        }
        let mut list = TopicPartitionList::new();
        for (partition, offset) in rewinds {
            list.add_partition_offset(&self.topic, *partition, Offset::Offset(*offset))?;
        }
        consumer.commit(&list, CommitMode::Sync)?;
        tracing::info!(subscription = self.subscription, offsets = ?rewinds, "rewound the consumer group");
        Ok(())
    }
}

impl ClientContext for Context {
    // Has an effect only with the mechanism OAUTHBEARER.
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let tokens = self.tokens.as_ref();
        tokens.map(Tokens::get).ok_or_else(|| "the identity provider is not configured".into())
    }

    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        let subscription = &self.subscription;
        match level {
            RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical => {
                tracing::error!(subscription, facility, "{message}");
            }
            // Not an error here: the client reconnects, and reports permanent errors to the reader.
            RDKafkaLogLevel::Error | RDKafkaLogLevel::Warning => {
                tracing::warn!(subscription, facility, "{message}");
            }
            RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info | RDKafkaLogLevel::Debug => {
                tracing::debug!(subscription, facility, "{message}");
            }
        }
    }

    fn stats(&self, statistics: Statistics) {
        self.send(ClientEvent::Sample(Sample::new(&statistics, &self.topic)));
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(subscription = self.subscription, %error, "{reason}");
        // This error only counts the brokers. The one before it has the cause.
        let is_summary =
            matches!(error, KafkaError::Global(RDKafkaErrorCode::AllBrokersDown | RDKafkaErrorCode::PartitionEOF));
        if !is_summary {
            *self.last_error() = Some(reason.to_owned());
        }
    }
}

impl ConsumerContext for Context {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(partitions) => {
                // The client must not fetch before it has the start offsets, so this waits.
                let prepared = tokio::task::block_in_place(|| self.prepare(consumer, partitions));
                self.send(prepared.map_or_else(ClientEvent::Failed, ClientEvent::Assigned));
            }
            Rebalance::Revoke(partitions) => self.send(ClientEvent::Revoked(numbers(partitions))),
            Rebalance::Error(error) => {
                tracing::warn!(subscription = self.subscription, %error, "rebalance failed");
            }
        }
    }

    fn commit_callback(&self, result: KafkaResult<()>, _: &TopicPartitionList) {
        // The next commit covers these offsets. Records that are read again are recognized.
        if let Err(error) = result
            && !matches!(error, KafkaError::ConsumerCommit(RDKafkaErrorCode::NoOffset))
        {
            tracing::debug!(subscription = self.subscription, %error, "cannot commit offsets");
        }
    }
}

fn numbers(partitions: &TopicPartitionList) -> Vec<i32> {
    let elements = partitions.elements();
    elements.iter().map(|element| element.partition()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(name: &str, given: &[(&str, &str)], environment: bool) -> Option<String> {
        let given = given.iter();
        let given = given.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let config = config(&given.collect(), environment);
        config.get(name).map(str::to_owned)
    }

    #[test]
    fn each_node_is_another_static_member() {
        let named = |given: &[(&str, &str)]| {
            let mut properties = given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            name_instance(&mut properties, "node2");
            properties.remove("group.instance.id")
        };
        assert_eq!(named(&[("group.instance.id", "shop")]).as_deref(), Some("shop-node2"));
        assert_eq!(named(&[]), None);
    }

    #[test]
    fn the_authorities_of_the_system_are_probed_unless_others_are_named() {
        let name = "ssl.ca.location";
        assert_eq!(value(name, &[], false).as_deref(), Some("probe"));
        assert_eq!(value(name, &[(name, "/ca")], false).as_deref(), Some("/ca"));
        assert_eq!(value(name, &[("ssl.ca.pem", "x")], false), None);
        assert_eq!(value(name, &[], true), None);
    }

    #[test]
    fn brokers_with_a_password_are_rejected_without_it() {
        for name in BROKERS {
            let check = |brokers: &str| check_brokers(&[(name.to_owned(), brokers.to_owned())].into());
            assert_eq!(check("a:9092,SSL://b:9092"), Ok(()));
            for brokers in ["ada:secret@a:9092", "a:9092,SASL_SSL://ada:secret@b:9092"] {
                let error = check(brokers).expect_err(brokers);
                assert!(error.contains("***@") && !error.contains("secret"), "{error}");
            }
        }
    }

    #[test]
    fn the_client_never_skips_to_the_end_by_itself() {
        let name = "auto.offset.reset";
        assert_eq!(value(name, &[], false).as_deref(), Some("earliest"));
        for (given, used) in [("latest", "earliest"), ("END", "earliest"), ("error", "error")] {
            assert_eq!(value(name, &[(name, given)], false).as_deref(), Some(used));
        }
    }

    #[test]
    fn the_client_has_every_codec() {
        for codec in ["gzip", "snappy", "lz4", "zstd"] {
            let mut config = ClientConfig::new();
            config.set("compression.codec", codec);
            assert!(config.create_native_config().is_ok(), "{codec}");
        }
    }
}
