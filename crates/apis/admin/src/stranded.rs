//! Shares the counts of stranded invocations between requests.
//!
//! A count reads all partitions, and each open overview of the web UI asks every few seconds. One count therefore runs
//! at a time, and continues if its request does not wait for it. Start at [`StrandedCounts::get`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use abide_inspection::stranded::{Stranded, stranded};
use abide_partition_client::PartitionClient;
use abide_schema::Schema;
use abide_types::DeploymentId;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use tokio::time::{Instant, timeout};

/// How long a request waits for a count.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// A count that took longer than this, or that has found nothing, is reused. Others are repeated, so that a move shows
/// at once.
const CHEAP_MAX: Duration = Duration::from_secs(1);
/// A count is reused for this many times as long as it took.
const REUSE_FACTOR: u32 = 20;

/// The last count of this node.
#[derive(Default)]
pub(crate) struct StrandedCounts(Mutex<Option<Count>>);

struct Count {
    withdrawn: BTreeSet<(DeploymentId, String)>,
    /// The time of the last release, which distinguishes two rollbacks of one deployment.
    released_at: u64,
    result: Shared<BoxFuture<'static, Counted>>,
}

/// The counts, and until when they are reused. `None` if a partition did not answer.
type Counted = Option<(Arc<Stranded>, Instant)>;

impl StrandedCounts {
    /// The stranded invocations. `None` if a partition does not answer, or if the count takes long.
    pub(crate) async fn get(&self, client: &PartitionClient, schema: &Schema) -> Option<Arc<Stranded>> {
        let withdrawn = schema.withdrawn();
        let released_at = schema.releases().last().map_or(0, |release| release.at.0);
        let result = {
            let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            last.take_if(|last| last.withdrawn != withdrawn || last.released_at != released_at || last.is_outdated());
            let count = last.get_or_insert_with(|| Count::begin(client, withdrawn, released_at));
            count.result.clone()
        };
        let (found, _) = timeout(WAIT_MAX, result).await.ok()??;
        Some(found)
    }
}

impl Count {
    fn begin(client: &PartitionClient, withdrawn: BTreeSet<(DeploymentId, String)>, released_at: u64) -> Self {
        let client = client.clone();
        let wanted = withdrawn.clone();
        let count = async move {
            let began = Instant::now();
            let found = stranded(&client, &wanted).await.ok()?;
            let took = began.elapsed();
            let is_reused = took > CHEAP_MAX || found.is_empty();
            let reused_for = if is_reused { took * REUSE_FACTOR } else { Duration::ZERO };
            Some((Arc::new(found), Instant::now() + reused_for))
        };
        let result = count.boxed().shared();
        tokio::spawn(result.clone());
        Self { withdrawn, released_at, result }
    }

    /// Whether the count has ended and must be repeated.
    fn is_outdated(&self) -> bool {
        self.result.peek().is_some_and(|ended| ended.as_ref().is_none_or(|(_, until)| *until <= Instant::now()))
    }
}
