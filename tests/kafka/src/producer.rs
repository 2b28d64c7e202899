//! Writes each record exactly once, even if the broker restarts. Start at [`Producer::write`].

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};

/// A record to write.
#[derive(Debug, Clone, Copy, Default)]
pub struct Record<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition. `None` selects it by the key.
    pub partition: Option<i32>,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: &'a [(&'a str, &'a str)],
}

/// A Kafka producer.
#[derive(Clone)]
pub struct Producer {
    client: FutureProducer,
}

impl Producer {
    /// Creates a producer for the broker at `address`.
    pub fn new(address: &str) -> Producer {
        Producer::with_codec(address, "none")
    }

    /// Creates a producer that compresses its batches, if that makes them smaller.
    pub fn with_codec(address: &str, codec: &str) -> Producer {
        let mut config = ClientConfig::new();
        config
            .set("compression.codec", codec)
            .set("bootstrap.servers", address)
            .set("enable.idempotence", "true")
            .set("linger.ms", "2")
            .set("reconnect.backoff.max.ms", "500")
            .set("message.timeout.ms", "120000");
        config.set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
        Producer { client: config.create().unwrap() }
    }

    /// Writes records to the first partition of a topic in one transaction, and commits or aborts it.
    pub async fn transact(address: &str, topic: &str, value: &str, count: usize, commits: bool) {
        let timeout = Duration::from_secs(60);
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", address).set("transactional.id", "till").set("linger.ms", "0");
        let producer = Producer { client: config.create().unwrap() };
        producer.client.init_transactions(timeout).unwrap();
        producer.client.begin_transaction().unwrap();
        for _ in 0..count {
            producer
                .write(Record { topic, partition: Some(0), value: Some(value.as_bytes()), ..Record::default() })
                .await;
        }
        let client = &producer.client;
        let ended = if commits { client.commit_transaction(timeout) } else { client.abort_transaction(timeout) };
        ended.unwrap();
    }

    /// Writes a record and returns its partition and offset.
    pub async fn write(&self, record: Record<'_>) -> (i32, i64) {
        let headers = record.headers.iter();
        let headers = headers
            .fold(OwnedHeaders::new(), |headers, (key, value)| headers.insert(Header { key, value: Some(*value) }));
        let written = FutureRecord::<[u8], [u8]> {
            topic: record.topic,
            partition: record.partition,
            payload: record.value,
            key: record.key,
            timestamp: None,
            headers: Some(headers),
        };
        let delivered = self.client.send(written, Duration::from_secs(120)).await;
        let delivery = delivered.unwrap_or_else(|(error, _)| panic!("cannot write a record: {error}"));
        (delivery.partition, delivery.offset)
    }
}
