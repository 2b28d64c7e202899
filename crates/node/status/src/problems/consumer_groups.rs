//! Finds the subscriptions that share their consumer group with other consumers.
//!
//! Kafka gives each partition of a topic to one member of a group. If the nodes together hold fewer partitions than the
//! topic has, another consumer gets the records of the rest, for example a second subscription or a former service.

use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, TopicShare};
use abide_types::Role;

use super::report::{Report, Severity, has_role, node_name};

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    let workers = cluster.nodes.iter().filter(|node| has_role(node, Role::Worker));
    let (dead, workers): (Vec<_>, Vec<_>) = workers.partition(|node| node.is_dead());
    // Kafka takes the partitions of a stopped node away only after the timeout of its session.
    let doubt = dead.first().map(|node| format!(", unless {} has just stopped or is cut off", node_name(node)));
    let doubt = doubt.unwrap_or_default();
    for TopicShare { subscription, group, .. } in workers.first().map_or(&[][..], |node| shares_of(node)) {
        let share_of =
            |node: &&'_ NodeEntry| shares_of(node).iter().find(|share| share.subscription == *subscription).cloned();
        // A node that is silent or in a rebalance can hold the rest.
        let Some(shares) = workers.iter().map(share_of).collect::<Option<Vec<_>>>() else {
            continue;
        };
        let held: u32 = shares.iter().map(|share| share.held).sum();
        // The smallest, because some consumers may know a new partition before it is assigned.
        let total = shares.iter().map(|share| share.total).filter(|total| *total > 0).min();
        let part = match total {
            _ if held == 0 => "none of the".to_owned(),
            Some(total) if held < total => format!("only {held} of the {total}"),
            _ => continue,
        };
        let message = format!(
            "subscription {subscription} reads {part} partitions of its topic; \
             other members of the consumer group {group:?} take the records of the rest{doubt}"
        );
        let advice = "stop the other consumers, or give each subscription its own `group.id`; \
                      docs/guide/kafka.md says how to read the missed records";
        report.add(Severity::Warning, "subscription-group-shared", vec![subscription.clone()], message, advice);
    }
}

fn shares_of(node: &NodeEntry) -> &[TopicShare] {
    node.status.as_ref().map_or(&[], |status| &status.topic_shares)
}

#[cfg(test)]
mod tests {
    use abide_rpc::proto::cluster::NodeStatus;

    use super::*;

    /// Whether status warns, if each node holds and knows so many partitions, or reports nothing.
    fn warns(shares: &[Option<(u32, u32)>]) -> bool {
        let node = |share: &Option<(u32, u32)>| {
            let share = share.map(|(held, total)| TopicShare { held, total, ..TopicShare::default() });
            let status = NodeStatus { topic_shares: Vec::from_iter(share), ..NodeStatus::default() };
            NodeEntry { roles: vec![Role::Worker.to_string()], status: Some(status), ..NodeEntry::default() }
        };
        let mut report = Report::default();
        check(&ClusterStatus { nodes: shares.iter().map(node).collect(), ..ClusterStatus::default() }, &mut report);
        !report.into_problems().is_empty()
    }

    #[test]
    fn a_dead_node_does_not_hide_another_consumer() {
        let worker = NodeEntry { roles: vec![Role::Worker.to_string()], ..NodeEntry::default() };
        let share = TopicShare { held: 1, total: 3, ..TopicShare::default() };
        let status = Some(NodeStatus { topic_shares: vec![share], ..NodeStatus::default() });
        let nodes = vec![NodeEntry { liveness: "dead".to_owned(), ..worker.clone() }, NodeEntry { status, ..worker }];
        let mut report = Report::default();
        check(&ClusterStatus { nodes, ..ClusterStatus::default() }, &mut report);
        assert!(report.into_problems()[0].message.ends_with("has just stopped or is cut off"));
    }

    #[test]
    fn only_the_shares_of_all_nodes_prove_that_partitions_are_missing() {
        assert!(warns(&[Some((1, 3)), Some((1, 3))]));
        assert!(warns(&[Some((0, 0)), Some((0, 0))]));
        assert!(!warns(&[Some((1, 1)), Some((0, 0))]));
        assert!(!warns(&[Some((1, 3)), None]));
        assert!(!warns(&[Some((1, 3)), Some((1, 2))]));
    }
}
