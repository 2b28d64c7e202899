//! Changes the zones, roles and disks of nodes. Start at [`expect_best_tolerance`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_rpc::proto::operations::change_node::Change;
use abide_types::Role;

use super::advice::follow_advice;
use super::commands::{any_command, command, return_to_defaults, undo_node_changes};
use super::operator::{NOTICED_AFTER, Operator};
use super::tolerance::claim;
use crate::control::node::node_name;
use crate::partitions::node::engine::Engine;
use crate::partitions::operators::requests::{Answer, Command, wait_for_drain, wait_until_healthy};
use crate::partitions::operators::waits::{MOVED_MAX, wait_for};
use crate::world::Violation;

/// After this time, each node has reported its free space.
const REPORTED_AFTER: Duration = Duration::from_secs(11);

/// Restarts one node after the other in a new zone.
pub(super) fn relocate(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let hosts = operator.parts.engines.len();
    let zones = operator.cluster.random().sample(["eu.a", "eu.b", "eu.c"].repeat(hosts / 2), hosts);
    for (host, zone) in zones.into_iter().enumerate() {
        operator.cluster.set_location(host, zone);
        if operator.cluster.is_started(host) {
            operator.begin_failure(&[host]);
            operator.cluster.start(host);
            operator.cluster.run_for(Duration::from_millis(500))?;
        }
    }
    operator.cluster.run_for(NOTICED_AFTER)
}

/// Restarts a node as a pure metadata server, which it remains until the next repair.
pub(super) fn drop_roles(operator: &mut Operator<'_>) -> Result<(), Violation> {
    if let Some(host) = operator.entry() {
        operator.begin_failure(&[host]);
        operator.cluster.set_roles(host, &[Role::MetadataServer]);
        operator.cluster.start(host);
    }
    operator.cluster.run_for(NOTICED_AFTER)
}

/// Drains a node and runs another command, while each disk has room for at most one further replica. No disk may become
/// full, and the drain must end when the disks have grown.
pub(super) fn use_small_disks(operator: &mut Operator<'_>) -> Result<(), Violation> {
    operator.grow_to(4)?;
    return_to_defaults(operator)?;
    let engines = &operator.parts.engines[..operator.cluster.count()];
    // A move that was decided before the disks shrank may fill one.
    let mut is_decided = true;
    while is_decided {
        let table = operator.view().partition_table.version;
        for engine in engines {
            engine.limit_replicas(Some(engine.statuses().len() + operator.cluster.random().index(2)));
        }
        operator.cluster.run_for(REPORTED_AFTER)?;
        is_decided = table != operator.view().partition_table.version || engines.iter().any(Engine::is_full);
    }
    let watch = operator.cluster.begin(watch_disks(engines.to_vec(), operator.cluster.checks().clone()));
    let host = operator.some_entry()?;
    let is_draining = command(operator, &Command::node(Change::Drain, host))? == Answer::Accepted;
    let is_undisturbed = operator.cluster.random().chance(0.5);
    if !is_undisturbed {
        any_command(operator)?;
    }
    operator.cluster.run_for(NOTICED_AFTER)?;
    watch.abort();
    engines.iter().for_each(|engine| engine.limit_replicas(None));
    if is_draining && is_undisturbed {
        wait_for_drain(operator.cluster, host, &node_name(host))?;
        undo_node_changes(operator)?;
    }
    Ok(())
}

async fn watch_disks(engines: Vec<Engine>, checks: crate::control::checks::Checks) {
    loop {
        if let Some(engine) = engines.iter().find(|engine| engine.is_full()) {
            checks.fail(format!("a new replica has filled the disk of {}", engine.name()));
        }
        abide_clock::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a repaired cluster has the three replicas of each partition in as many zones as its nodes have, and
/// until status allows the failures that follow from that.
pub(super) fn expect_best_tolerance(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let zones = BTreeSet::from_iter(operator.running().into_iter().map(|host| operator.location(host))).len();
    wait_for(operator.cluster, "replicas did not spread over the zones", MOVED_MAX, |view| {
        view.partition_table.partitions.iter().find_map(|(partition, entry)| {
            let used: BTreeSet<_> =
                entry.replicas.iter().filter_map(|node| Some(&view.nodes.get(*node)?.location)).collect();
            let is_done = entry.next.is_empty() && entry.replicas.len() == 3 && used.len() == zones.min(3);
            (!is_done).then(|| format!("partition {partition} is in {used:?} of {zones} zones: {entry:?}"))
        })
    })?;
    // If one zone has most nodes, status advises to take their votes, one at a time.
    for _ in 0..2 * operator.cluster.count() {
        if zones < 3 || claim(&operator.status()?.unwrap_or_default()).1 > 0 {
            break;
        }
        follow_advice(operator)?;
        operator.cluster.run_for(NOTICED_AFTER)?;
    }
    wait_until_healthy(operator.cluster, 0, (zones >= 3).into())
}
