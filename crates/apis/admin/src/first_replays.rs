//! Keeps a [`FirstReplay`] for each revision of a handler, so that a node risks an executed step only once.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_journal_check::FirstReplay;
use abide_schema::{ResolvedHandler, Schema};
use abide_service_protocol::replay::Verdict;
use abide_types::DeploymentId;
use tokio::sync::Mutex;

/// The deployment, the revision, and the names of the service and the handler.
type Revision = (DeploymentId, u32, String, String);

#[derive(Default)]
pub(crate) struct FirstReplays(Mutex<BTreeMap<Revision, Arc<FirstReplay>>>);

impl FirstReplays {
    /// Awaits `replay`, unless the handler has executed a step in an earlier one.
    pub(crate) async fn run(
        &self,
        schema: &Schema,
        of: &ResolvedHandler,
        replay: impl Future<Output = Verdict>,
    ) -> Verdict {
        let known = {
            let mut all = self.0.lock().await;
            all.retain(|(deployment, ..), _| schema.deployment(*deployment).is_some());
            Arc::clone(all.entry((of.deployment, of.revision, of.service.clone(), of.handler.clone())).or_default())
        };
        known.run(replay).await
    }
}
