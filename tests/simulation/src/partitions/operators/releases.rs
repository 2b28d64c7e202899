//! Ramps and moves under faults. Start at [`release`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use abide_clock::{sleep, time_of_day};
use abide_log::BoxFuture;
use abide_metadata::{Txn, keys};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::OperateOutcome;
use abide_partition_client::search::{Search, StatusFilter};
use abide_schema::{ReleaseKind, Schema, start_ramp};
use abide_types::{DeploymentId, Timestamp};

use super::commands::end_drains;
use crate::control::cluster::ControlPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::faults::Faults;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::partitions::services::catalogue::{self, FIRST};
use crate::world::Violation;

/// The time of a step.
const EVERY: Duration = Duration::from_millis(700);
/// The storms after which a ramp must have ended.
const STORMS_MAX: usize = 60;

/// What has happened in a run.
#[derive(Debug, Clone, Copy)]
pub struct Released {
    /// Whether the sound candidate got all traffic. By chance, it can get more of the handlers that always fail.
    pub is_promoted: bool,
    /// How often an invocation has moved.
    pub moves: usize,
}

/// Ramps a broken deployment, which must be rolled back, and then a sound one while invocations move to it and back.
///
/// # Errors
/// A rule did not hold.
pub fn release(cluster: &mut ControlPlane, parts: &Parts) -> Result<Released, Violation> {
    let mut faults = Faults::new(parts);
    let moves = Arc::new(AtomicUsize::new(0));
    let mut outcomes = Vec::new();
    for (path, steps) in [(catalogue::BROKEN, &[50][..]), ("/", &[25, 50, 100])] {
        let id = start(cluster, parts, path, steps)?;
        let has_ended = |cluster: &ControlPlane| stored(cluster, parts).ramp(id).is_none();
        for _ in 0..STORMS_MAX {
            if has_ended(cluster) {
                break;
            }
            let host = cluster.random().index(cluster.count());
            let router = parts.engines[host].router();
            if let Some(router) = router.filter(|_| path != catalogue::BROKEN) {
                cluster.begin_command(host, |_| keep_moving(router, id, Arc::clone(&moves)));
            }
            faults.storm(cluster, parts, 3)?;
            settle(cluster, parts)?;
            cluster.run_for(EVERY)?;
            cluster.abort_commands();
        }
        let last = stored(cluster, parts).releases().last().cloned();
        outcomes.extend(last.filter(|it| it.deployment == id).map(|it| it.kind));
    }
    let moves = moves.load(Ordering::Relaxed);
    match outcomes[..] {
        [ReleaseKind::RolledBack, kind] if kind != ReleaseKind::RampStarted => Ok(Released {
            is_promoted: kind == ReleaseKind::Promoted,
            moves,
        }),
        _ => Err(Violation(format!("the ramps ended with {outcomes:?}"))),
    }
}

fn settle(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    cluster.wait("a node did not restart", RECOVERY_MAX, |_| {
        !parts.engines.iter().any(Engine::is_stopping)
    })?;
    cluster.settle(RECOVERY_MAX)?;
    end_drains(cluster)
}

fn stored(cluster: &ControlPlane, parts: &Parts) -> Arc<Schema> {
    let view = cluster.newest_view().unwrap_or_default();
    parts.surroundings.schema_in(&view)
}

/// Registers a candidate at a path of the endpoint, and starts its ramp.
fn start(
    cluster: &mut ControlPlane,
    parts: &Parts,
    path: &str,
    steps: &'static [u8],
) -> Result<DeploymentId, Violation> {
    settle(cluster, parts)?;
    let (schema, id) = catalogue::with_standby(&stored(cluster, parts), parts.settings(), path);
    cluster.operate(0, |metadata| async move {
        let now = Timestamp::from_system(time_of_day());
        let schema = start_ramp(&schema, id, steps, EVERY, now).expect("it has all handlers");
        let txn = Txn::new().put(keys::SCHEMA, schema.to_json());
        let commit: BoxFuture<'_, _> = Box::pin(metadata.commit(txn));
        commit.await.expect("the cluster is settled");
    })?;
    cluster.wait("the ramp has not begun", RECOVERY_MAX, |cluster| {
        stored(cluster, parts).deployment(id).is_some()
    })?;
    Ok(id)
}

/// Moves invocations between the first deployment and the candidate, whatever their status is.
async fn keep_moving(router: PartitionClient, candidate: DeploymentId, moves: Arc<AtomicUsize>) {
    let search = Search {
        status: Some(StatusFilter::Unfinished),
        ..Search::default()
    };
    loop {
        sleep(Duration::from_millis(50)).await;
        let page: BoxFuture<'_, _> = Box::pin(router.search_page(&search, &|_| true, None, 20));
        for stored in page.await.unwrap_or_default() {
            let to = match stored.info.deployment {
                Some(FIRST) => candidate,
                Some(id) if id == candidate => FIRST,
                _ => continue,
            };
            if let Ok(OperateOutcome::Done) = router.move_to(&stored, to).await {
                moves.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}
