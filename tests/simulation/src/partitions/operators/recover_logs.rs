//! The recovery of single partitions, after most replicas of the logs were lost.
//!
//! The remaining replicas have all records, so the recovery must keep the results of all calls. Start at
//! [`recover_logs`].

use std::time::Duration;

use abide_clock::sleep;
use abide_metadata::{Document as _, Metadata, PartitionTable, Txn, View, keys};
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{CarryOutPlan, PlanOptions};
use abide_types::{NodeId, PartitionId};
use tonic::Status;

use super::machines::replace_machine;
use super::requests::wait_for_status;
use super::waits::{MOVED_MAX, RETRY_AFTER, wait_for, wait_until_complete, wait_until_idle};
use crate::control::cluster::ControlPlane;
use crate::control::ctl::Ctl;
use crate::control::hosts::HostId;
use crate::control::scenario::{RECOVERY_MAX, recover_soon};
use crate::partitions::node::engine::Engine;
use crate::partitions::parts::Parts;
use crate::partitions::workload::clients::Traffic;
use crate::world::Violation;

/// Loses all copies of the first records, while one node has a state that contains them. Another node leads first.
///
/// # Errors
/// A rule did not hold, for example because the other nodes did not copy this state.
pub fn lose_first_records(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    let survivor = cluster.random().index(cluster.count());
    cluster.run_for(Duration::from_millis(500))?;
    // Later, these records would be trimmed.
    parts.clients.set_traffic(Traffic::Paused);
    // The new machine copies the state, but not the records before it.
    replace_machine(cluster, parts, survivor)?;
    lose_others(cluster, parts, survivor, Loss::LogsAndLeaders)
}

/// Empties the log servers and partition stores of two nodes other than `survivor`, and recovers the logs.
/// Has no effect if a partition has replicas only there.
pub(super) fn recover_logs(cluster: &mut ControlPlane, parts: &Parts, survivor: HostId) -> Result<(), Violation> {
    lose_others(cluster, parts, survivor, Loss::Logs)
}

/// Like [`recover_logs`], but only `survivor` keeps its metadata, which is recovered first.
pub(crate) fn recover_all(cluster: &mut ControlPlane, parts: &Parts, survivor: HostId) -> Result<(), Violation> {
    lose_others(cluster, parts, survivor, Loss::LogsAndMetadata)
}

/// What a recovery has to cope with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Logs,
    /// The leaders move to empty replicas as soon as the recovery is ordered.
    LogsAndLeaders,
    LogsAndMetadata,
}

fn lose_others(cluster: &mut ControlPlane, parts: &Parts, survivor: HostId, loss: Loss) -> Result<(), Violation> {
    let victims = [1, 2].map(|distance| (survivor + distance) % cluster.count());
    // No message between partitions may be on its way.
    wait_until_idle(cluster, parts)?;
    wait_for(cluster, "replicas did not catch up", RECOVERY_MAX, |view| parts.replicas.unequal(view))?;
    let view = cluster.newest_view();
    if !view.is_some_and(|view| is_recoverable(&view, &parts.engines, victims)) {
        parts.clients.set_traffic(Traffic::Slow);
        return Ok(());
    }
    tracing::info!(?victims, "recover the logs");
    for host in victims {
        cluster.cut_power(host);
        parts.engines[host].wipe();
    }
    if loss == Loss::LogsAndMetadata {
        recover_soon(cluster, survivor)?;
    }
    cluster.start_all();
    let engines = &parts.engines[..cluster.count()];
    // The recovery would give up the records of a node that has not started yet.
    cluster.wait("a node did not start", RECOVERY_MAX, |_| engines.iter().all(|engine| engine.router().is_some()))?;
    let ctl = cluster.ctl(survivor);
    let partitions = cluster.partitions();
    cluster.operate(survivor, move |metadata| async move {
        for partition in (0..partitions).map(PartitionId) {
            let leader = recover(&ctl, partition).await;
            if let Some(leader) = leader.filter(|_| loss == Loss::LogsAndLeaders) {
                move_leader(&metadata, partition, leader).await;
            }
        }
    })?;
    wait_until_complete(cluster, parts, MOVED_MAX)?;
    wait_for_status(cluster, survivor, |problem| problem.advice.contains("`abidectl recover`"))?;
    parts.clients.set_traffic(Traffic::Slow);
    Ok(())
}

/// Whether each partition has a replica on another node than the victims, which the controller is not about to remove.
fn is_recoverable(view: &View, engines: &[Engine], victims: [HostId; 2]) -> bool {
    let lost = victims.map(|host| {
        let found = view.nodes.by_name(&engines[host].name());
        found.map(|(node, _)| node)
    });
    let mut entries = view.partition_table.partitions.values();
    entries.all(|entry| {
        let mut replicas = entry.replicas.iter();
        entry.next.is_empty() && replicas.any(|node| !lost.contains(&Some(*node)))
    })
}

/// Confirms the plan for a partition, until it is carried out. Returns the new leader, or `None` if the partition needs no
/// recovery. Continues without the repository if that cannot be read.
pub(super) async fn recover(ctl: &Ctl, partition: PartitionId) -> Option<NodeId> {
    let mut options = PlanOptions::default();
    loop {
        let carried_out = match ctl.plan_recovery(options).await {
            Ok(plan) if !plan.unexamined.is_empty() => Err(Status::unavailable(plan.unexamined)),
            Ok(plan) => {
                options.without_snapshots |= !plan.repository_problem.is_empty();
                let planned =
                    plan.partitions.into_iter().find(|planned| planned.partition == u32::from(partition.0))?;
                if planned.step() == Step::Wait && planned.is_lossless {
                    return None;
                }
                tracing::info!(?planned, "confirm a recovery");
                let confirmed = CarryOutPlan { options: Some(options), partitions: vec![planned], missing: Vec::new() };
                ctl.call(|to| async { RecoveryClient::new(to).carry_out(confirmed).await }).await
            }
            Err(error) => Err(error),
        };
        match carried_out.map(|mut done| done.partitions.pop()) {
            Ok(Some(done)) => return Some(NodeId(done.replicas[0])),
            other => tracing::info!(%partition, ?other, "no recovery"),
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Moves the leader to another replica, as the controller may. The command for it would reject an empty replica.
async fn move_leader(metadata: &Metadata, partition: PartitionId, from: NodeId) {
    loop {
        let stored = metadata.read(keys::PARTITION_TABLE).await;
        if let Ok(Some(stored)) = stored
            && let Ok(mut table) = PartitionTable::from_versioned(&stored)
            && let Some(entry) = table.partitions.get_mut(&partition)
            && let Some(to) = entry.replicas.iter().copied().find(|node| *node != from)
            && let Some(member) = metadata.view().nodes.get(to)
        {
            entry.epoch = entry.epoch.next();
            entry.leader = Some(member.incarnation(to));
            if metadata.commit(Txn::new().replace(&table)).await.is_ok() {
                return tracing::info!(%partition, %to, "leader moved");
            }
        }
        sleep(RETRY_AFTER).await;
    }
}
