//! Random commands. A refused one must have changed nothing, and an accepted one must have stopped nothing. Start at
//! [`command`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_metadata::{NodeState, Replication, View};
use abide_rpc::proto::operations::Reassign;
use abide_rpc::proto::operations::change_node::Change;
use abide_types::NodeId;

use super::operator::{NOTICED_AFTER, Operator};
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::operators::requests::{Answer, Command, wait_for_replication};
use crate::random::Random;
use crate::world::Violation;

/// The numbers of replicas and the write quorums that the operator sets. Zero is the default.
const REPLICATIONS: [(u32, u32); 8] = [(0, 0), (3, 2), (3, 2), (3, 3), (2, 2), (2, 1), (1, 1), (5, 3)];

/// Runs a random command, and checks its effect.
pub(super) fn any_command(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let chosen = random_command(operator);
    command(operator, &chosen).map(drop)
}

/// Runs a random command while a node is frozen or restarts. Only a refusal can be checked then.
pub(super) fn command_amid_fault(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let chosen = random_command(operator);
    let before = operator.view();
    let (Some(via), Some(victim)) = (operator.entry(), operator.entry()) else {
        return Ok(());
    };
    let cluster = &mut *operator.cluster;
    let sent = cluster.begin(chosen.send(&cluster.ctl(via)));
    let delay = cluster.random().millis(0..8);
    let duration = cluster.random().millis(0..2000);
    cluster.run_for(delay)?;
    if cluster.random().chance(0.5) {
        cluster.freeze(victim, duration);
    } else {
        cluster.kill(victim);
        cluster.start(victim);
    }
    let answer = cluster.finish(sent)?;
    cluster.run_for(duration)?;
    check_answer(operator, &chosen, &answer, &before)
}

/// Runs a command through a random node, and checks its effect. No node may have failed in the last seconds.
pub(super) fn command(operator: &mut Operator<'_>, command: &Command) -> Result<Answer, Violation> {
    let has_served = operator.serves()?;
    let (Some(via), before) = (operator.entry(), operator.view()) else {
        return Ok(Answer::Unknown("no node runs".to_owned()));
    };
    let answer = operator.cluster.ask(command.send(&operator.cluster.ctl(via)))?;
    check_answer(operator, command, &answer, &before)?;
    if has_served {
        operator.expect_service(&format!("{command:?} ({answer:?})"))?;
    }
    Ok(answer)
}

/// Lets a command take effect. Fails if it was refused and has changed a setting since the metadata `before`.
fn check_answer(
    operator: &mut Operator<'_>,
    command: &Command,
    answer: &Answer,
    before: &View,
) -> Result<(), Violation> {
    let is_refused = matches!(answer, Answer::Refused(_));
    operator.is_uncertain |= matches!(answer, Answer::Unknown(_));
    operator.cluster.run_for(if is_refused { Duration::from_millis(300) } else { NOTICED_AFTER })?;
    if is_refused && !operator.is_uncertain {
        let before = Settings::of(before);
        let mut after = Settings::of(&operator.view());
        // A node can join at any time.
        after.nodes.retain(|id, _| before.nodes.contains_key(id));
        if before != after {
            return Err(Violation(format!(
                "{command:?} was refused ({answer:?}), and has changed {before:?} to {after:?}"
            )));
        }
    }
    operator.retire()
}

/// The parts of the metadata that only operators change.
#[derive(Debug, PartialEq, Eq)]
struct Settings {
    /// The state of each node, and whether it must not vote.
    nodes: BTreeMap<NodeId, (NodeState, bool)>,
    replication: Option<Replication>,
}

impl Settings {
    fn of(view: &View) -> Self {
        let nodes = view.nodes.nodes.iter();
        Self {
            nodes: nodes.map(|(id, entry)| (*id, (entry.state, entry.never_votes))).collect(),
            replication: view.cluster.as_ref().map(|cluster| cluster.replication),
        }
    }
}

fn random_command(operator: &Operator<'_>) -> Command {
    let random = operator.cluster.random();
    let count = operator.cluster.count();
    let host = random.index(count);
    let view = operator.view();
    let nodes = |change, hosts: &[HostId], force| Command::Nodes {
        change,
        nodes: hosts.iter().copied().map(node_name).collect(),
        force,
    };
    let draining = view.nodes.members();
    let draining = draining.filter(|(_, entry)| entry.state == NodeState::Draining);
    let draining: Vec<_> = draining.filter_map(|(node, _)| operator.host_of(node)).collect();
    let drained = random.pick(&draining).copied().unwrap_or(host);
    let partitions = vec![random.index(operator.cluster.partitions().into()) as u32];
    match random.index(14) {
        0..=2 => Command::node(Change::Drain, host),
        3 => nodes(Change::Drain, &some_hosts(random, count, 2), false),
        4 => Command::node(Change::Activate, drained),
        5 => Command::node(Change::Remove, drained),
        6 | 7 => nodes(Change::Remove, &[host], true),
        8 => Command::node(Change::TakeVote, host),
        9 => Command::node(Change::GiveVote, host),
        10 => Command::Reassign(Reassign { partitions, leader: node_name(host), ..Reassign::default() }),
        11 => Command::Reassign(Reassign {
            partitions,
            replicas: Vec::from_iter(some_hosts(random, count, 3).into_iter().map(node_name)),
            ..Reassign::default()
        }),
        _ => {
            let (replicas, write_quorum) = random.one_of(REPLICATIONS);
            Command::Replication(replicas, write_quorum)
        }
    }
}

/// Up to `wanted` different hosts below `count`.
fn some_hosts(random: &Random, count: usize, wanted: usize) -> Vec<HostId> {
    random.sample((0..count).collect(), wanted)
}

/// Takes back all drains and withdrawn votes. All nodes must run.
pub(super) fn undo_node_changes(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let view = operator.view();
    let via = operator.some_entry()?;
    for (node, entry) in view.nodes.members() {
        let changes = [(entry.state == NodeState::Draining, Change::Activate), (entry.never_votes, Change::GiveVote)];
        for (_, change) in changes.into_iter().filter(|(is_due, _)| *is_due) {
            let host = operator.host_of(node).unwrap_or(via);
            Command::node(change, host).insist(operator.cluster, via)?;
        }
    }
    operator.cluster.settle(RECOVERY_MAX).map(drop)
}

/// Repairs the cluster, and gives it at least three active nodes and the default replication.
pub(super) fn return_to_defaults(operator: &mut Operator<'_>) -> Result<(), Violation> {
    operator.repair()?;
    undo_node_changes(operator)?;
    // Status is never healthy with more replicas than nodes.
    let via = operator.some_entry()?;
    Command::Replication(0, 0).insist(operator.cluster, via)?;
    operator.grow_to(3)?;
    wait_for_replication(operator.cluster, via)
}
