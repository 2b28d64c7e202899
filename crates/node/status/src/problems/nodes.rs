//! Checks that nodes are reachable, and reports drains, panics and mixed versions.

use std::collections::BTreeSet;

use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, NodeStatus};
use abide_rpc::{NodeMembership, Phase};
use abide_types::{Feature, PartitionId, Role};

use super::links::{self, Obstacle};
use super::report::{Report, Severity, duration, has_role, is_reachable, node_name, node_subject, time};
use crate::survival::Survival;

/// How long a panic is reported. After that, an operator should not have to restart the node to hide it.
const PANIC_REPORTED_MS: u64 = 3_600_000;
/// How long a failure of a node is reported after its restart.
const FAILURE_REPORTED_MS: u64 = 3_600_000;

pub(super) fn check(cluster: &ClusterStatus, survival: &Survival, report: &mut Report) {
    // A partition that was never placed has no records to lose.
    let mut placed =
        cluster.partitions.iter().filter_map(|entry| survival.partitions.get(&PartitionId(entry.partition as u16)));
    let allows_removal = survival.metadata.serves && placed.all(|partition| partition.has_all_records);
    for node in &cluster.nodes {
        check_reachability(cluster, node, allows_removal, report);
        let status = node.status.as_ref().filter(|_| !node.is_dead());
        // Nodes that are not ready because of a partition are covered by the partition's problem.
        if let Some(status) = status
            && matches!(status.phase(), Some(Phase::Starting | Phase::Stopping))
        {
            let reason = status.unready.as_deref().unwrap_or_default();
            report.add(
                Severity::Notice,
                "node-not-ready",
                vec![node_subject(node.node)],
                format!("{} is not ready: {reason}", node_name(node)),
                "wait",
            );
        }
        if node.membership() == NodeMembership::Draining {
            report_drain(cluster, node, status, allows_removal, report);
        }
    }
    check_ingress(cluster, survival, report);
    for node in &cluster.nodes {
        check_roles(cluster, node, report);
        check_failure(node, report);
        check_duplicate(node, report);
        check_panics(node, report);
    }
}

fn check_reachability(cluster: &ClusterStatus, node: &NodeEntry, allows_removal: bool, report: &mut Report) {
    if is_reachable(node) {
        return;
    }
    let is_dead = node.is_dead();
    let link = links::failure(cluster, cluster.node, node.node);
    let obstacle = link.and_then(Obstacle::of);
    // The failure that has stopped a node says more than its closed port.
    let failure = node.failure.as_ref().filter(|_| is_dead && obstacle.is_none());
    let cause = match (failure, link) {
        (Some(failure), _) => &failure.reason,
        (None, Some(link)) => &link.error,
        (None, None) => &node.unreachable,
    };
    let state = if is_dead && obstacle.is_none() { "is dead" } else { "does not answer" };
    let separator = if cause.is_empty() { "" } else { ": " };
    let message = format!("{} {state}{separator}{cause}", node_name(node));
    let advice = if is_dead || obstacle.is_some() {
        bring_back(cluster, node, allows_removal)
    } else {
        "check that the process is running and that the nodes can connect to each other's node ports".to_owned()
    };
    let code = if is_dead { "node-dead" } else { "node-unreachable" };
    report
        .add(Severity::Warning, code, vec![node_subject(node.node)], message, advice)
        .with("cause", cause)
        .with("obstacle", obstacle.map_or("", Obstacle::name));
}

/// Reports that clients have no ingress, or lose their last one before anything else stops.
fn check_ingress(cluster: &ClusterStatus, survival: &Survival, report: &mut Report) {
    let is_served = cluster.nodes.iter().any(|node| has_role(node, Role::HttpIngress) && is_reachable(node));
    let of_data = || Survival { ingress: None, ..survival.clone() }.tolerance();
    let (severity, message) = match survival.ingress {
        // Kafka and schedules need no ingress, so this can be intended.
        None => (Severity::Notice, "no node has the role http-ingress, so clients cannot call handlers"),
        Some(_) if !is_served => {
            (Severity::Critical, "no node with the role http-ingress answers, so clients cannot call handlers")
        }
        Some(_) if survival.tolerance() != of_data() => {
            (Severity::Notice, "the nodes with the role http-ingress survive fewer failures than the data")
        }
        Some(_) => return,
    };
    let advice = "start a further node with that role, in another zone if there are several";
    report.add(severity, "too-few-ingresses", vec!["cluster".to_owned()], message.to_owned(), advice);
}

/// Reports a node that was restarted without a role that its replicas need.
fn check_roles(cluster: &ClusterStatus, node: &NodeEntry, report: &mut Report) {
    let missing = match (has_role(node, Role::LogServer), has_role(node, Role::Worker)) {
        (true, true) => return,
        (true, false) => "role worker",
        (false, true) => "role log-server",
        (false, false) => "roles log-server and worker",
    };
    if cluster.partitions.iter().any(|entry| entry.replicas.contains(&node.node)) {
        report.add(
            Severity::Warning,
            "role-missing",
            vec![node_subject(node.node)],
            format!("{} still has replicas, but runs without the {missing}", node_name(node)),
            "start it with both roles again; other nodes take its replicas only where they have all data and the \
             write quorum stays",
        );
    }
}

/// The advice for a node that does not answer. It names a removal only if that would be accepted, and if no process
/// answers.
fn bring_back(cluster: &ClusterStatus, node: &NodeEntry, allows_removal: bool) -> String {
    let link = links::failure(cluster, cluster.node, node.node);
    let obstacle = link.and_then(Obstacle::of);
    let runs = link.is_some_and(|link| link.has_inbound);
    if let Some(obstacle) = obstacle {
        // A new machine can have the address of a lost one.
        let if_lost = if runs { "" } else { "; if its disk is lost, see docs/operate/recovery.md" };
        format!("{}{if_lost}", obstacle.advice(node.node))
    } else if node.is_dead() && allows_removal {
        format!("start it again, or run `abidectl nodes remove N{} --force` if it is lost for good", node.node)
    } else if node.is_dead() {
        "start it again; if its disk is lost, `abidectl recover --dry-run` shows what remains".to_owned()
    } else {
        "start it again".to_owned()
    }
}

/// The advice for a node without replicas. Its logs and its vote move after them.
fn wait_and_remove(cluster: &ClusterStatus, id: u32, status: Option<&NodeStatus>) -> String {
    let steps = format!("`abidectl nodes drain N{id} --wait`, then `abidectl nodes remove N{id}`");
    let server = status.and_then(|status| status.metadata_server.as_ref());
    if server.is_none_or(|server| server.voters != [id]) {
        return format!("run {steps}");
    }
    // An operator may have taken the votes of all others. The drain would then wait for ever.
    let can_succeed = |other: &&NodeEntry| {
        let is_server = other.status.as_ref().is_some_and(|status| status.metadata_server.is_some());
        other.is_active() && is_server
    };
    match cluster.nodes.iter().find(can_succeed) {
        Some(other) => format!(
            "it has the only metadata vote; run `abidectl metadata-server add-node N{}`, then {steps}",
            other.node
        ),
        None => "it has the only metadata vote; start another metadata server".to_owned(),
    }
}

fn report_drain(
    cluster: &ClusterStatus,
    node: &NodeEntry,
    status: Option<&NodeStatus>,
    allows_removal: bool,
    report: &mut Report,
) {
    let name = node_name(node);
    let id = node.node;
    let (message, advice) = match status.map(|status| status.replicas.len()) {
        Some(0) if !allows_removal => {
            (format!("{name} is drained"), "keep it running until the critical problems have ended".to_owned())
        }
        Some(0) => (format!("{name} is drained"), wait_and_remove(cluster, id, status)),
        Some(left) => (format!("{name} is draining: {left} replicas left"), "wait until no replica is left".to_owned()),
        None => (format!("{name} is draining but does not answer"), bring_back(cluster, node, allows_removal)),
    };
    report.add(Severity::Notice, "node-draining", vec![node_subject(id)], message, advice);
}

/// Reports a node that has failed and runs again, because a service manager may hide it.
fn check_failure(node: &NodeEntry, report: &mut Report) {
    let failure = node.failure.as_ref();
    let recent = failure.filter(|failure| failure.age_ms <= FAILURE_REPORTED_MS);
    if let Some(failure) = recent.filter(|_| is_reachable(node)) {
        report
            .add(
                Severity::Warning,
                "node-failed",
                vec![node_subject(node.node)],
                format!(
                    "{} failed {} ago and runs again: {}",
                    node_name(node),
                    duration(failure.age_ms),
                    failure.reason
                ),
                "check the disk if the message names a directory; otherwise report this as a bug with the node's log",
            )
            .with("cause", &failure.reason);
    }
}

/// Reports a process that was refused because its node already runs. It would succeed during a restart of that node.
fn check_duplicate(node: &NodeEntry, report: &mut Report) {
    let duplicate = node.status.as_ref().and_then(|status| status.duplicate.as_ref());
    if let Some(duplicate) = duplicate.filter(|duplicate| duplicate.age_ms <= FAILURE_REPORTED_MS) {
        let name = node_name(node);
        let age = duration(duplicate.age_ms);
        let message =
            format!("a second process tried to start as {name} {age} ago, and was refused: {}", duplicate.reason);
        let advice = "keep it from starting again, or give it its own `node-name` and an empty data directory";
        report
            .add(Severity::Notice, "node-duplicate", vec![node_subject(node.node)], message, advice)
            .with("cause", &duplicate.reason);
    }
}

fn check_panics(node: &NodeEntry, report: &mut Report) {
    let status = node.status.as_ref();
    let panics = status.and_then(|status| status.panics.as_ref());
    let recent = panics.filter(|panics| panics.count > 0 && panics.last_age_ms <= PANIC_REPORTED_MS);
    let Some(panics) = recent else {
        return;
    };
    let times = match panics.count {
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    report.add(
        Severity::Warning,
        "node-panicked",
        vec![node_subject(node.node)],
        format!(
            "{} panicked {times} since it started, most recently {} ago at {}",
            node_name(node),
            duration(panics.last_age_ms),
            panics.last_location
        ),
        "report this as a bug with the message from the node's log; each panic ended a request, a connection, \
         or the work of a partition for some seconds",
    );
}

/// Runs last, because mixed versions are the least urgent problem.
pub(super) fn check_versions(cluster: &ClusterStatus, report: &mut Report) {
    let statuses = cluster.nodes.iter().filter_map(|node| node.status.as_ref());
    let versions: BTreeSet<String> = statuses.map(|status| status.version_and_commit()).collect();
    if versions.len() > 1 {
        let versions: Vec<String> = versions.into_iter().collect();
        report.add(
            Severity::Notice,
            "versions-mixed",
            vec!["cluster".to_owned()],
            format!("nodes run different versions: {}", versions.join(", ")),
            "finish the upgrade",
        );
    }
}

/// Reports an upgrade that all nodes have, and that can still be undone.
pub(super) fn check_upgrade(cluster: &ClusterStatus, report: &mut Report) {
    let Some(upgrade) =
        cluster.upgrade.as_ref().filter(|upgrade| !upgrade.waiting.is_empty() && upgrade.outdated_nodes.is_empty())
    else {
        return;
    };
    let at = upgrade.finalize_at.map(time).unwrap_or_default();
    let (end, advice) = if upgrade.is_held {
        ("is postponed".to_owned(), "run `abidectl upgrade finalize` when you no longer need the way back")
    } else {
        (
            format!("is finalized at {at}"),
            "wait, or run `abidectl upgrade finalize` to do it now; `abidectl upgrade hold` postpones it",
        )
    };
    let message = format!("nodes can still return to release {}; the upgrade {end}", Feature::FLOOR_RELEASE);
    report
        .add(Severity::Notice, "upgrade-not-finalized", vec!["cluster".to_owned()], message, advice)
        .with("time", &at);
}
