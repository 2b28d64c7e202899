//! Checks what the nodes depend on: clocks, file descriptors, deployments and Kafka.

use std::collections::BTreeMap;

use abide_rpc::proto::cluster::clock_status::Fault;
use abide_rpc::proto::cluster::outage::Kind;
use abide_rpc::proto::cluster::{ClockStatus, ClusterStatus, NodeEntry, Outage};

use super::report::{Report, Severity, duration, node_name, node_subject};

/// A shorter outage is not reported: services restart, and consumers rebalance.
const OUTAGE_MS_MAX: u64 = 5000;

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    for node in &cluster.nodes {
        let Some(status) = &node.status else {
            continue;
        };
        if let Some(clock) = &status.clock {
            report_clock(node, clock, report);
        }
        if let Some(files) = status.files.filter(|files| files.refused_clients > 0) {
            report.add(
                Severity::Warning,
                "too-many-clients",
                vec![node_subject(node.node)],
                format!(
                    "{} refuses clients: it accepts {} connections, with a limit of {} open files",
                    node_name(node),
                    files.clients_max,
                    files.limit
                ),
                "raise `ingress.max-connections` and the limit on open files (`ulimit -Hn`), or add nodes",
            );
        }
    }
    check_outages(cluster, report);
}

fn report_clock(node: &NodeEntry, clock: &ClockStatus, report: &mut Report) {
    let name = node_name(node);
    let is_ahead = clock.offset_ms > 0;
    let offset = match clock.offset_ms.unsigned_abs() {
        millis @ ..2000 => format!("{millis} milliseconds"),
        // Measurements are not exact.
        millis => duration(millis + 500),
    };
    let side = if is_ahead { "ahead of" } else { "behind" };
    let direction = if is_ahead { "forward" } else { "back" };
    let postponed = duration(clock.postponed_ms);
    let jumped = |when: &str| {
        format!(
            "the clock of {name} jumped {direction} by {offset}{when}; for {postponed}, \
             results and state expire by the earlier time"
        )
    };
    let (severity, code, message) = match clock.fault() {
        Fault::Wrong => (
            Severity::Warning,
            "clock-wrong",
            format!(
                "the clock of {name} is {offset} {side} the other nodes; it uses their time, \
                 and its leaders move to other nodes"
            ),
        ),
        Fault::Disputed => (
            Severity::Warning,
            "clock-disputed",
            format!("the clock of {name} is {offset} {side} another node, and no majority decides; nothing expires"),
        ),
        Fault::Jumped => (Severity::Warning, "clock-jumped", jumped("")),
        // A node that was stopped for a weekend looks the same.
        Fault::JumpedWhileStopped if is_ahead => (Severity::Notice, "clock-jumped", jumped(" since the node last ran")),
        Fault::JumpedWhileStopped => (Severity::Warning, "clock-jumped", jumped(" since the node last ran")),
    };
    let advice = match clock.fault() {
        Fault::Jumped | Fault::JumpedWhileStopped => "correct the clock if it is wrong; otherwise wait",
        Fault::Wrong | Fault::Disputed => "synchronize the clocks of all machines with NTP",
    };
    report
        .add(severity, code, vec![node_subject(node.node)], message, advice)
        .with("offset_ms", &clock.offset_ms.to_string());
}

fn check_outages(cluster: &ClusterStatus, report: &mut Report) {
    let mut found: BTreeMap<(Kind, &str), (Vec<&NodeEntry>, &Outage)> = BTreeMap::new();
    for node in &cluster.nodes {
        let outages = node.status.iter().flat_map(|status| &status.outages);
        for outage in outages.filter(|outage| outage.age_ms >= OUTAGE_MS_MAX) {
            let entry = found.entry((outage.kind(), &outage.id));
            let (nodes, oldest) = entry.or_insert((Vec::new(), outage));
            nodes.push(node);
            if oldest.age_ms < outage.age_ms {
                *oldest = outage;
            }
        }
    }
    for ((kind, id), (nodes, outage)) in found {
        let names: Vec<String> = nodes.iter().map(|node| node_name(node)).collect();
        let names = names.join(", ");
        let age = duration(outage.age_ms);
        let Outage { name, reason, .. } = outage;
        let (code, message, advice) = match kind {
            Kind::Deployment => (
                "deployment-unreachable",
                format!("deployment {id} at {name} has been unreachable from {names} for {age}: {reason}"),
                "start the service, or check the network between these nodes and its address",
            ),
            Kind::Subscription => (
                "subscription-failing",
                format!("subscription {id} to {name} has made no progress on {names} for {age}: {reason}"),
                "check the brokers, the topic, the credentials and the handler of the subscription",
            ),
        };
        let nodes = nodes.iter().map(|node| node_subject(node.node));
        let subjects = nodes.chain([id.to_owned()]).collect();
        report.add(Severity::Warning, code, subjects, message, advice).with("cause", reason);
    }
}
