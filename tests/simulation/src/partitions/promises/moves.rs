//! Fails the node that receives a replica. The old replicas have all data, so nothing may stop. Start at
//! [`fail_newcomer`] and [`fail_successor`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::now;
use abide_metadata::View;
use abide_rpc::proto::operations::change_node::Change;
use abide_types::{NodeId, PartitionId};

use super::commands::undo_node_changes;
use super::operator::Operator;
use super::tolerance::claim;
use crate::control::node::node_name;
use crate::partitions::operators::requests::{Command, wait_for_drain, wait_for_replication};
use crate::world::Violation;

/// If no replica has begun to move after this time, the cluster is balanced without a move.
const BEGUN_AFTER: Duration = Duration::from_secs(6);
/// How often the operator looks whether a move has begun.
const INTERVAL: Duration = Duration::from_millis(5);

/// Adds a node, and fails it while it copies its first replicas. It stays down.
pub(super) fn fail_newcomer(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let host = operator.cluster.count();
    let parts = operator.parts;
    let Some(engine) = parts.engines.get(host) else {
        return Ok(());
    };
    operator.repair()?;
    // Otherwise the new node could become the only voter of the metadata plane.
    undo_node_changes(operator)?;
    operator.cluster.add_node();
    let deadline = now() + BEGUN_AFTER;
    while engine.statuses().is_empty() && now() < deadline {
        operator.cluster.run_for(INTERVAL)?;
    }
    let pause = operator.cluster.random().one_of([0, 30, 100]);
    operator.cluster.run_for(Duration::from_millis(pause))?;
    // A replica that has caught up may have replaced the only other one.
    if parts.settings().partition_ids().any(|partition| engine.has_caught_up(partition)) {
        return Ok(());
    }
    operator.fail(&[host])?;
    operator.expect_service(&format!("the new host {host} has failed during its copy"))
}

/// Drains one of at least four nodes, and fails the first node that gets one of its replicas or leaders. The drain must
/// end when that node has returned.
pub(super) fn fail_successor(operator: &mut Operator<'_>) -> Result<(), Violation> {
    operator.grow_to(4)?;
    undo_node_changes(operator)?;
    let drained = operator.some_entry()?;
    Command::Replication(3, 2).insist(operator.cluster, drained)?;
    wait_for_replication(operator.cluster, drained)?;
    if claim(&operator.status()?.unwrap_or_default()).0 == 0 {
        return Ok(());
    }
    let before = duties(&operator.view());
    let deadline = now() + BEGUN_AFTER;
    Command::node(Change::Drain, drained).insist(operator.cluster, drained)?;
    while now() < deadline {
        let new = &duties(&operator.view()) - &before;
        let hosts = new.iter().filter_map(|duty| operator.host_of(duty.1));
        let hosts: Vec<_> = hosts.filter(|host| *host != drained).collect();
        if let Some(&successor) = operator.cluster.random().pick(&hosts) {
            operator.fail(&[successor])?;
            operator.expect_service(&format!("host {successor} has failed during the drain of host {drained}"))?;
            break;
        }
        operator.cluster.run_for(INTERVAL)?;
    }
    operator.repair()?;
    wait_for_drain(operator.cluster, drained, &node_name(drained))
}

/// The nodes that have or receive a replica of each partition, and whether they lead it.
fn duties(view: &View) -> BTreeSet<(PartitionId, NodeId, bool)> {
    let mut duties = BTreeSet::new();
    for (partition, entry) in &view.partition_table.partitions {
        let holders = entry.replicas.iter().chain(&entry.next);
        duties.extend(holders.map(|node| (*partition, *node, false)));
        duties.extend(entry.leader.map(|leader| (*partition, leader.node, true)));
    }
    duties
}
