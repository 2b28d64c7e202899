//! What the sessions of one subscription share.

use std::sync::Arc;
use std::time::Duration;

use abide_metadata::Metadata;
use abide_partition_client::PartitionClient;
use abide_renewal::Renewable;
use abide_schema::{KafkaProperties, Schema, Subscription};
use tokio::sync::watch;

use crate::checkpoints::Checkpoints;
use crate::continuity::Continuity;
use crate::options::KafkaOptions;
use crate::outages::Reporter;
use crate::start;
use crate::tls_files::Usable;

/// The first and the longest pause before a session or a conversion is retried.
pub(crate) const RETRY_AFTER: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

/// The reader of one subscription.
pub(crate) struct Reader {
    pub(crate) subscription: Subscription,
    /// Client properties of the cluster and the subscription.
    pub(crate) properties: KafkaProperties,
    /// The files that they name, if any. Set when the reader runs.
    pub(crate) with_files: Option<Renewable<Usable>>,
    pub(crate) options: KafkaOptions,
    pub(crate) partitions: PartitionClient,
    pub(crate) schema: watch::Receiver<Arc<Schema>>,
    pub(crate) metadata: Metadata,
    pub(crate) reporter: Reporter,
}

impl Reader {
    /// The consumer group.
    pub(crate) fn group(&self) -> &str {
        start::group(&self.properties)
    }

    pub(crate) fn checkpoints(&self) -> Checkpoints {
        Checkpoints::new(&self.metadata, &self.partitions, &self.subscription, self.group())
    }

    pub(crate) fn continuity(&self) -> Continuity {
        Continuity::new(&self.metadata, &self.subscription, self.group())
    }
}
