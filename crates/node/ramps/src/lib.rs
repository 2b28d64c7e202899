//! Advances ramps, and rolls them back when their candidates fail or hang.
//!
//! The leader of the metadata plane does this by compare-and-set on the schema, so any node can continue a ramp. Start
//! at [`follow`]. [`monitor`] gathers the evidence of one ramp, and [`stored`] reads the part of it that the partitions
//! store. [`pause`] finds the pauses that hold a ramp.

mod monitor;
mod pause;
mod stored;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_clock::{sleep, time_of_day};
use abide_metadata::{Metadata, Txn, keys};
use abide_schema::{Ramp, Schema, advance_ramp, roll_back};
use abide_supervisor::may_block;
use abide_types::{DeploymentId, Timestamp};
use futures::FutureExt as _;
use tokio::sync::watch;

use self::monitor::{Change, INTERVAL, Monitor};
pub use self::monitor::{Contact, Parts};
use self::pause::Pauses;

/// Judges all ramps periodically, and advances them or rolls them back, whenever `leads` returns true. Returns when the
/// sender of `schema` is dropped.
pub async fn follow(parts: Parts, mut schema: watch::Receiver<Arc<Schema>>, leads: impl Fn() -> bool + Send) {
    let up_since = Timestamp::from_system(time_of_day());
    let mut monitors = BTreeMap::<_, Monitor>::new();
    let mut pauses = Pauses::default();
    loop {
        pauses.update(&parts.metadata.view());
        let known = schema.borrow_and_update().clone();
        monitors.retain(|(id, at), _| known.ramp(*id).is_some_and(|ramp| ramp.started_at == *at));
        let mut reviews = Vec::new();
        for (id, ramp) in known.ramps() {
            let monitor =
                monitors.entry((id, ramp.started_at)).or_insert_with(|| Monitor::new(&parts, id, ramp, up_since));
            let now = Timestamp::from_system(time_of_day());
            monitor.enter(ramp, pauses.of(&known, id, now));
            if !leads() {
                monitor.rest();
                continue;
            }
            if let Some(change) = monitor.decide(&parts, &known).boxed().await {
                apply(&parts.metadata, pauses.unchanged(), &known, id, ramp, &change).boxed().await;
            }
            reviews.push(monitor.review());
        }
        parts.figures.publish(reviews);
        tokio::select! {
            biased;
            changed = schema.changed() => if changed.is_err() { return },
            () = sleep(INTERVAL), if !monitors.is_empty() => {}
        }
    }
}

/// Applies `change` to the stored schema, if the ramp is still in the same stage and the `preconditions` hold. Errors
/// are ignored, because the next round decides again.
async fn apply(
    metadata: &Metadata,
    preconditions: Txn,
    known: &Schema,
    id: DeploymentId,
    ramp: &Ramp,
    change: &Change,
) {
    let Ok(Some(stored)) = metadata.read(keys::SCHEMA).boxed().await else {
        return;
    };
    let schema = may_block(|| Schema::from_json(&stored.value, known.defaults().clone())).ok();
    let Some(schema) = schema.filter(|schema| schema.ramp(id) == Some(ramp)) else {
        return;
    };
    let now = Timestamp::from_system(time_of_day());
    let next = may_block(|| match change {
        Change::Advance(evidence) => advance_ramp(&schema, id, now, evidence),
        Change::RollBack(reason) => roll_back(&schema, id, now, reason),
    });
    let Ok(next) = next else { return };
    let document = may_block(|| next.to_json());
    let txn = preconditions.expect(keys::SCHEMA, stored.version).put(keys::SCHEMA, document);
    if metadata.commit(txn).boxed().await.is_ok() {
        let percent = next.ramp(id).map_or(100, Ramp::percent);
        match change {
            Change::Advance(evidence) => {
                tracing::info!(deployment = %id, percent, evidence, "a ramp has advanced")
            }
            Change::RollBack(reason) => {
                tracing::warn!(deployment = %id, reason, "a ramp has rolled back")
            }
        }
    }
}
