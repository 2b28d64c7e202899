//! Ramps and moves under faults. Start at [`release`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use abide_clock::{sleep, time_of_day};
use abide_inspection::search::{Search, StatusFilter, search_page};
use abide_log::BoxFuture;
use abide_metadata::{Txn, keys};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::OperateOutcome;
use abide_schema::{RampPlan, ReleaseKind, Schema, TrafficError, roll_back, start_ramp};
use abide_types::{DeploymentId, Timestamp};

use super::commands::end_drains;
use super::waits::wait_until_idle;
use crate::control::cluster::ControlPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::faults::Faults;
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::partitions::services::catalogue::{self, FIRST};
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// The time of a step.
const EVERY: Duration = Duration::from_millis(700);
/// The storms after which the operator ends a ramp.
const STORMS_MAX: usize = 20;
/// The storms after the second ramp, during which invocations of all kinds move.
const STORMS_WITH_ALL_JOBS: usize = 6;

/// What has happened in a run.
#[derive(Debug, Clone, Copy)]
pub struct Released {
    /// Whether the broken candidate was rolled back by itself. Few clients all get stuck there before that is certain.
    pub is_rolled_back: bool,
    /// Whether the sound candidate got all traffic.
    pub is_promoted: bool,
    /// How often an invocation has moved.
    pub moves: usize,
}

/// Ramps a broken deployment, and then a sound one while invocations move to it and back.
///
/// # Errors
/// A rule did not hold.
pub fn release(cluster: &mut ControlPlane, parts: &Parts) -> Result<Released, Violation> {
    let moves = Arc::new(AtomicUsize::new(0));
    let broken = start(cluster, parts, catalogue::BROKEN, &[50])?;
    let is_rolled_back = storm(cluster, parts, broken, None)? == Some(ReleaseKind::RolledBack);
    // By chance, a sound candidate could get more of the random jobs that always fail or wait, which holds its ramp.
    wait_until_idle(cluster, parts)?;
    let sound = start(cluster, parts, "/", &[25, 50, 100])?;
    let is_promoted = storm(cluster, parts, sound, Some(&moves))? == Some(ReleaseKind::Promoted);
    parts.clients.set_traffic(Traffic::Busy);
    let mut faults = Faults::new(parts);
    for _ in 0..STORMS_WITH_ALL_JOBS {
        begin_moves(cluster, parts, sound, &moves);
        inject(cluster, parts, &mut faults)?;
    }
    Ok(Released { is_rolled_back, is_promoted, moves: moves.load(Ordering::Relaxed) })
}

/// Injects faults until a ramp has ended. Returns how it has, or `None` if the operator had to roll it back.
fn storm(
    cluster: &mut ControlPlane,
    parts: &Parts,
    id: DeploymentId,
    moves: Option<&Arc<AtomicUsize>>,
) -> Result<Option<ReleaseKind>, Violation> {
    let mut faults = Faults::new(parts);
    for _ in 0..STORMS_MAX {
        if let Some(moves) = moves {
            parts.clients.begin_relays();
            begin_moves(cluster, parts, id, moves);
        } else {
            // A verdict needs several calls of one handler, and the jobs soon get stuck at the broken candidate.
            for number in 0..10 {
                parts.clients.call("Programs/scatter", EVERY / 10 * number);
            }
        }
        inject(cluster, parts, &mut faults)?;
        let schema = stored(cluster, parts);
        if schema.ramp(id).is_none() {
            return Ok(schema.releases().last().map(|release| release.kind));
        }
    }
    let schema = stored(cluster, parts);
    store(cluster, parts, move |now| roll_back(&schema, id, now, ""))?;
    Ok(None)
}

fn begin_moves(cluster: &mut ControlPlane, parts: &Parts, candidate: DeploymentId, moves: &Arc<AtomicUsize>) {
    let host = cluster.random().index(cluster.count());
    if let Some(router) = parts.engines[host].router() {
        cluster.begin_command(host, |_| keep_moving(router, candidate, Arc::clone(moves)));
    }
}

/// Injects a few faults, and ends the moves.
fn inject(cluster: &mut ControlPlane, parts: &Parts, faults: &mut Faults) -> Result<(), Violation> {
    faults.storm(cluster, parts, 3)?;
    cluster.run_for(EVERY)?;
    cluster.abort_commands();
    settle(cluster, parts)
}

fn settle(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    cluster.wait("a node did not restart", RECOVERY_MAX, |_| !parts.engines.iter().any(Engine::is_stopping))?;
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
    store(cluster, parts, move |now| {
        let plan = RampPlan { steps: steps.to_vec(), every: EVERY, invocations_min: 0 };
        start_ramp(&schema, id, &plan, now)
    })?;
    Ok(id)
}

/// Stores a schema with another release.
fn store(
    cluster: &mut ControlPlane,
    parts: &Parts,
    change: impl FnOnce(Timestamp) -> Result<Schema, TrafficError> + Send + 'static,
) -> Result<(), Violation> {
    let releases = stored(cluster, parts).releases().len();
    cluster.operate(0, |metadata| async move {
        let schema = change(Timestamp::from_system(time_of_day())).expect("the change is valid");
        let txn = Txn::new().put(keys::SCHEMA, schema.to_json());
        metadata.commit(txn).await.expect("the cluster is settled");
    })?;
    let is_stored = |cluster: &ControlPlane| releases < stored(cluster, parts).releases().len();
    cluster.wait("the schema has not changed", RECOVERY_MAX, is_stored).map(drop)
}

/// Moves invocations between the first deployment and the candidate, whatever their status is.
async fn keep_moving(router: PartitionClient, candidate: DeploymentId, moves: Arc<AtomicUsize>) {
    let search = Search { status: Some(StatusFilter::Unfinished), ..Search::default() };
    loop {
        sleep(Duration::from_millis(50)).await;
        let page: BoxFuture<'_, _> = Box::pin(search_page(&router, &search, &|_| true, None, 20));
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
