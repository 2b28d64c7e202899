//! Advances ramps, and rolls them back when their candidates fail more often.
//!
//! The metadata leader does this by compare-and-set on the schema, so any node can continue a ramp. Start at [`follow`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, sleep, time_of_day};
use abide_metadata::{Metadata, Txn, keys};
use abide_partition_client::PartitionClient;
use abide_partition_client::figures::{Figures, Query};
use abide_schema::{Judgement, Ramp, Schema, advance_ramp, roll_back};
use abide_types::{DeploymentId, Timestamp};
use futures::FutureExt as _;
use tokio::sync::watch;

/// How often the counts of a ramp are read.
const INTERVAL: Duration = Duration::from_millis(500);

/// When this node first saw the current step of each ramp.
type Seen = BTreeMap<DeploymentId, (Ramp, Instant)>;

/// Looks after the ramps while `leads` returns true. Ends when the schema is no longer followed.
pub async fn follow(
    metadata: Metadata,
    client: PartitionClient,
    mut schema: watch::Receiver<Arc<Schema>>,
    leads: impl Fn() -> bool + Send,
) {
    let mut seen = Seen::new();
    while schema
        .wait_for(|it| it.ramps().next().is_some())
        .await
        .is_ok()
    {
        sleep(INTERVAL).await;
        let known = schema.borrow().clone();
        seen.retain(|id, (ramp, _)| known.ramp(*id) == Some(ramp));
        for (id, ramp) in known.ramps() {
            seen.entry(id)
                .or_insert_with(|| (ramp.clone(), abide_clock::now()));
        }
        if leads() {
            let figures = client.figures(&Query::default()).await;
            for (id, (ramp, since)) in &seen {
                if let Some(change) = decide(*id, ramp, *since, &figures) {
                    apply(&metadata, &known, *id, ramp, &change).boxed().await;
                }
            }
        }
    }
}

#[derive(Debug)]
enum Change {
    Advance,
    RollBack(String),
}

fn decide(id: DeploymentId, ramp: &Ramp, seen_since: Instant, figures: &Figures) -> Option<Change> {
    let (whole, step) = figures.report.of_ramp(id, ramp);
    // The time that this node has measured also ends a step that a wrong clock has begun in the future.
    let has_lasted = ramp.every <= abide_clock::now().saturating_duration_since(seen_since);
    let now = Timestamp::from_system(abide_clock::times().expiry);
    let is_due = ramp.next_at().is_some_and(|at| at <= now || has_lasted);
    match Ramp::judge(whole, step) {
        Judgement::Worse(counts) => Some(Change::RollBack(counts.to_string())),
        Judgement::Sound if is_due && figures.has_all_leaders => Some(Change::Advance),
        Judgement::Sound | Judgement::Doubtful => None,
    }
}

/// Changes the stored schema if it still has the ramp in this step. After a failure, the next round decides again.
async fn apply(
    metadata: &Metadata,
    known: &Schema,
    id: DeploymentId,
    ramp: &Ramp,
    change: &Change,
) {
    let Ok(Some(stored)) = metadata.read(keys::SCHEMA).boxed().await else {
        return;
    };
    let schema = Schema::from_json(&stored.value, known.defaults().clone()).ok();
    let Some(schema) = schema.filter(|schema| schema.ramp(id) == Some(ramp)) else {
        return;
    };
    let now = Timestamp::from_system(time_of_day());
    let next = match change {
        Change::Advance => advance_ramp(&schema, id, now),
        Change::RollBack(reason) => roll_back(&schema, id, now, reason),
    };
    let Ok(next) = next else { return };
    let txn = Txn::new()
        .expect(keys::SCHEMA, stored.version)
        .put(keys::SCHEMA, next.to_json());
    if metadata.commit(txn).boxed().await.is_ok() {
        let percent = next.ramp(id).map_or(100, Ramp::percent);
        match change {
            Change::Advance => tracing::info!(deployment = %id, percent, "a ramp has advanced"),
            Change::RollBack(reason) => {
                tracing::warn!(deployment = %id, reason, "a ramp has rolled back")
            }
        }
    }
}
