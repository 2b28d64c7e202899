//! Runs one reader per subscription of the schema. Start at [`KafkaIngress::run`].

use std::collections::HashMap;
use std::sync::Arc;

use abide_metadata::Metadata;
use abide_partition_client::PartitionClient;
use abide_schema::{KafkaProperties, Schema};
use abide_types::SubscriptionId;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::options::KafkaOptions;
use crate::outages::{Cause, Outages, Reporter};
use crate::state::Reader;

/// Consumes the topics of all subscriptions on one node.
pub struct KafkaIngress {
    options: KafkaOptions,
    partitions: PartitionClient,
    schema: watch::Receiver<Arc<Schema>>,
    metadata: Metadata,
    readers: HashMap<SubscriptionId, Running>,
    /// Subscriptions whose Kafka cluster this node does not know.
    ignored: HashMap<SubscriptionId, Reporter>,
    outages: Outages,
}

struct Running {
    properties: KafkaProperties,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl KafkaIngress {
    /// Creates an ingress that follows `schema`. It stores start offsets in `metadata`.
    pub fn new(
        options: KafkaOptions,
        partitions: PartitionClient,
        schema: watch::Receiver<Arc<Schema>>,
        metadata: Metadata,
    ) -> Self {
        Self {
            options,
            partitions,
            schema,
            metadata,
            readers: HashMap::new(),
            ignored: HashMap::new(),
            outages: Outages::default(),
        }
    }

    /// The subscriptions that cannot progress on this node.
    pub fn outages(&self) -> Outages {
        self.outages.clone()
    }

    /// Runs until `stop`. Then commits the stored offsets and leaves the consumer groups.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut views = self.metadata.watch();
        loop {
            let is_paused = views.borrow_and_update().is_paused();
            self.reconcile(is_paused);
            let toggled = async {
                let view = views.wait_for(|view| view.is_paused() != is_paused).await;
                view.is_ok()
            };
            tokio::select! {
                is_open = toggled => if !is_open { break },
                () = stop.cancelled() => break,
                changed = self.schema.changed() => if changed.is_err() { break },
            }
        }
        for running in self.readers.values() {
            running.stop.cancel();
        }
        for (_, running) in self.readers.drain() {
            // Fails only if the reader panicked, which the panic hook has logged.
            let _ = running.task.await;
        }
    }

    /// Starts, restarts and stops readers so that they match the schema.
    ///
    /// A paused cluster has no readers. It can be a test of a backup, and its consumers would join the groups of the
    /// original cluster, take records away from it and commit their offsets.
    fn reconcile(&mut self, is_paused: bool) {
        let schema = self.schema.borrow_and_update().clone();
        self.report_unknown_clusters(&schema);
        self.readers.retain(|id, running| {
            let wanted = !is_paused && schema.subscription(*id).is_some();
            if !wanted {
                running.stop.cancel();
            }
            wanted
        });
        for subscription in schema.subscriptions().filter(|_| !is_paused) {
            let properties = schema.consumer_properties(subscription);
            let running = self.readers.get(&subscription.id);
            if running.map(|running| &running.properties) == properties.as_ref() {
                continue;
            }
            let previous = self.readers.remove(&subscription.id);
            if let Some(previous) = &previous {
                previous.stop.cancel();
            }
            let Some(properties) = properties else {
                continue;
            };
            let reader = Reader {
                subscription: subscription.clone(),
                properties: properties.clone(),
                with_files: None,
                options: self.options.for_one_of(schema.subscriptions().count()),
                partitions: self.partitions.clone(),
                schema: self.schema.clone(),
                metadata: self.metadata.clone(),
                reporter: self.outages.reporter(subscription),
            };
            let stop = CancellationToken::new();
            let stopping = stop.clone();
            let task = tokio::spawn(async move {
                // Two clients with the same `group.instance.id` would fence each other.
                if let Some(previous) = previous {
                    let _ = previous.task.await;
                }
                reader.run(stopping).await;
            });
            self.readers.insert(subscription.id, Running { properties, stop, task });
        }
    }

    fn report_unknown_clusters(&mut self, schema: &Schema) {
        let mut before = std::mem::take(&mut self.ignored);
        for subscription in schema.subscriptions() {
            let id = subscription.id;
            let cluster = &subscription.cluster;
            if schema.kafka_cluster(cluster).is_some() {
                continue;
            }
            let reporter = before.remove(&id).unwrap_or_else(|| {
                tracing::warn!(subscription = %id, cluster, "subscription ignored: unknown Kafka cluster");
                let reporter = self.outages.reporter(subscription);
                reporter.set(Cause::Client, format!("unknown Kafka cluster '{cluster}'"));
                reporter
            });
            self.ignored.insert(id, reporter);
        }
    }
}
