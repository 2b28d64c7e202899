//! Hides rows that the client may not read.
//!
//! Every scan of a table checks them, so that no join, subquery or function can return others. Start
//! at [`Guard`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use abide_access::{Denied, Visible};
use abide_partition_client::PartitionClient;
use abide_types::InvocationId;
use datafusion::common::{DataFusionError, Result, internal_datafusion_err};

/// How long to wait for the handlers of invocations. The query has its own timeout.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of invocations whose handlers a scan remembers.
const KNOWN_MAX: usize = 10_000;

/// The grant that a client needs for the rows of a table.
pub(crate) enum Guard<R: 'static> {
    /// One without limits.
    Cluster,
    /// One for the service or handler that the row names. Can remove parts of the row.
    Row(fn(&mut R, &Visible) -> bool),
    /// Like `Row`, but it also runs for grants without limits, because it masks credentials.
    Masked(fn(&mut R, &Visible) -> bool),
    /// One for the handler of the invocation to which the row belongs.
    Invocation(fn(&R) -> InvocationId),
}

tokio::task_local! {
    /// What the client of the task's query may read. In the state of the engine, it would make each query copy that.
    pub(crate) static VISIBLE: Arc<Visible>;
}

/// What the client of the query that is being planned may read.
pub(crate) fn visible() -> Result<Arc<Visible>> {
    VISIBLE.try_get().map_err(|_| internal_datafusion_err!("the query has no client"))
}

fn external(error: Denied) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

impl<R> Guard<R> {
    /// Rejects a query whose client cannot read any row.
    pub(crate) fn check(&self, visible: &Visible) -> Result<()> {
        match self {
            Self::Cluster => visible.needs_everything().map_err(external),
            Self::Row(_) | Self::Masked(_) | Self::Invocation(_) => Ok(()),
        }
    }
}

/// Checks the rows of one scan.
pub(crate) struct Gate {
    visible: Arc<Visible>,
    /// Whether these invocations are visible.
    known: HashMap<InvocationId, bool>,
}

impl Gate {
    pub(crate) fn new(visible: Arc<Visible>) -> Self {
        Self { visible, known: HashMap::new() }
    }

    /// Removes the rows that the client may not read.
    pub(crate) async fn retain<R>(
        &mut self,
        guard: &Guard<R>,
        rows: &mut Vec<R>,
        partitions: &PartitionClient,
    ) -> Result<()> {
        if !self.visible.is_limited() && !matches!(guard, Guard::Masked(_)) {
            return Ok(());
        }
        match guard {
            Guard::Cluster => return self.visible.needs_everything().map_err(external),
            Guard::Row(is_visible) | Guard::Masked(is_visible) => {
                rows.retain_mut(|row| is_visible(row, &self.visible));
            }
            Guard::Invocation(id_of) => {
                let ids: Vec<InvocationId> = rows.iter().map(id_of).collect();
                self.look_up(ids, partitions).await;
                rows.retain(|row| self.known.get(&id_of(row)) == Some(&true));
            }
        }
        Ok(())
    }

    /// Finds out the handlers of invocations. Those without an answer stay hidden.
    async fn look_up(&mut self, mut ids: Vec<InvocationId>, partitions: &PartitionClient) {
        if self.known.len() > KNOWN_MAX {
            self.known.clear();
        }
        ids.retain(|id| !self.known.contains_key(id));
        ids.dedup();
        if ids.is_empty() {
            return;
        }
        for (id, info) in partitions.describe(&ids, DESCRIBE_TIMEOUT).await {
            let visible = &self.visible;
            let is_visible = info.is_some_and(|info| visible.covers_invocation(&info.target, info.tenant.as_deref()));
            self.known.insert(id, is_visible);
        }
    }
}
