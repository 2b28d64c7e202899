//! Converts a record of a topic to an invocation. See `docs/guide/kafka.md`.

use abide_partition_client::api::{NewInvocation, Produced};
use abide_schema::{ResolveError, Schema, Subscription};
use abide_types::{DeploymentId, ServiceKeys, call_limits};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bytes::Bytes;
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use xxhash_rust::xxh3::xxh3_128;

/// Approximate memory use of a record besides its key and value.
const OVERHEAD_BYTES: usize = 512;

/// A record of a topic.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Record {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    /// Milliseconds since the epoch.
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Bytes,
    /// `traceparent` and `tracestate`.
    pub(crate) trace: Option<(String, String)>,
}

/// Why a record cannot be converted to an invocation. Blocks its partition until it can.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("invalid key, expected UTF-8: {0}")]
    Key(std::str::Utf8Error),
    #[error(transparent)]
    TooLong(#[from] call_limits::TooLong),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error("service '{service}' runs only at deployment {deployment}, whose protocol version is no longer supported")]
    Deprecated { service: String, deployment: DeploymentId },
}

impl From<&BorrowedMessage<'_>> for Record {
    fn from(message: &BorrowedMessage<'_>) -> Self {
        Self {
            partition: message.partition(),
            offset: message.offset(),
            timestamp: message.timestamp().to_millis(),
            key: message.key().map(Bytes::copy_from_slice),
            value: message.payload().map(Bytes::copy_from_slice).unwrap_or_default(),
            trace: trace(message),
        }
    }
}

fn trace(message: &BorrowedMessage<'_>) -> Option<(String, String)> {
    let headers = message.headers()?;
    // rdkafka panics for a name that is not UTF-8, and has no safe way to read its bytes.
    let headers: Vec<_> = (0..headers.count())
        .filter_map(|index| abide_supervisor::catch_expected(|| headers.try_get(index)).flatten())
        .collect();
    let find = |name: &str| {
        let header = headers.iter().find(|header| header.key.eq_ignore_ascii_case(name))?;
        Some(std::str::from_utf8(header.value?).ok()?.to_owned())
    };
    Some((find("traceparent")?, find("tracestate").unwrap_or_default()))
}

impl Record {
    /// Approximate memory use.
    pub(crate) fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.value.len() + self.key.as_ref().map_or(0, Bytes::len)
    }

    /// Converts the record to an invocation of the current revision of the handler. A record of a
    /// `producer` always gets the same invocation id, on every node, so that the partition
    /// recognizes duplicates.
    pub(crate) fn invocation(
        &self,
        subscription: &Subscription,
        producer: &[u8],
        schema: &Schema,
        keys: ServiceKeys,
    ) -> Result<Produced, RecordError> {
        let service = schema.service(&subscription.service)?;
        let handler = schema.resolve_retained(&service.name, &subscription.handler)?;
        if !service.supported {
            return Err(RecordError::Deprecated { service: service.name.clone(), deployment: service.deployment });
        }
        let key = if handler.service_kind.is_keyed() {
            let key = self.key.as_deref().unwrap_or_default();
            let key = std::str::from_utf8(key).map_err(RecordError::Key)?;
            call_limits::check_key(key)?;
            Some(key.to_owned())
        } else {
            None
        };
        let target = handler.target(key);
        let invocation = NewInvocation {
            id: target.id(keys, None, None, self.unique(producer)),
            target,
            concurrency_scope: None,
            headers: self.headers(subscription),
            input: self.value.clone(),
            idempotency_key: None,
            execute_at: None,
            // Duplicates are recognized by their position and need no retained result.
            retention: handler.retention(false),
            // Sent as `Produced::trace`.
            trace: None,
            client: None,
        };
        Ok(Produced {
            // Offsets start at 0, positions at 1.
            position: self.offset.unsigned_abs() + 1,
            invocation,
            trace: self.trace.clone(),
        })
    }

    /// The unique part of the invocation id in ULID format: the record's timestamp and a hash of
    /// its origin.
    fn unique(&self, producer: &[u8]) -> u128 {
        const HASH_BITS: u32 = 80;
        let mut identity = producer.to_vec();
        identity.extend_from_slice(&self.offset.to_be_bytes());
        let hash = xxh3_128(&identity) & ((1 << HASH_BITS) - 1);
        let at = self.timestamp.unwrap_or(0).unsigned_abs();
        u128::from(at) << HASH_BITS | hash
    }

    fn headers(&self, subscription: &Subscription) -> Vec<(String, String)> {
        let mut headers = Vec::with_capacity(6);
        let mut push = |name: &str, value: String| headers.push((name.to_owned(), value));
        push("restate.subscription.id", subscription.id.to_string());
        push("kafka.topic", subscription.topic.clone());
        push("kafka.partition", self.partition.to_string());
        push("kafka.offset", self.offset.to_string());
        if let Some(timestamp) = self.timestamp {
            push("kafka.timestamp", timestamp.to_string());
        }
        if let Some(key) = &self.key {
            push("kafka.key", URL_SAFE.encode(key));
        }
        headers
    }
}

/// Identifies a partition of a topic, as read for one subscription by one consumer group.
pub(crate) fn producer(subscription: &Subscription, group: &str, partition: i32) -> Bytes {
    let id = subscription.id.to_string();
    let mut identity = Vec::new();
    for part in [&id, group, &subscription.topic] {
        identity.extend_from_slice(part.as_bytes());
        identity.push(0xFF);
    }
    identity.extend_from_slice(&partition.to_be_bytes());
    Bytes::copy_from_slice(&xxh3_128(&identity).to_be_bytes())
}

#[cfg(test)]
#[path = "record_tests.rs"]
mod tests;
