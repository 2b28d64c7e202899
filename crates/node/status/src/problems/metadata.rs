//! Checks the quorum and the leader of the metadata servers, and that they have one history.

use abide_rpc::proto::cluster::ClusterStatus;
use abide_types::{NodeId, Role};

use super::links::Missing;
use super::report::{Report, Severity, has_role, name_of, node_name, node_subject};
use crate::survival::{Layout, Quorum, Survival};

const RECOVER: &str = "if their disks are lost for good, run `abidectl recover`";

pub(super) fn check(cluster: &ClusterStatus, layout: &Layout, survival: &Survival, report: &mut Report) {
    let missing = |set: &Quorum| {
        let missing = set.nodes.iter().filter(|node| !layout.answers(**node));
        Vec::from_iter(missing.map(|node| node_subject(node.0)))
    };
    // During a change of the voters, the messages describe the set that is closer to losing its majority.
    let sets = layout.voter_sets().iter();
    let weakest =
        sets.max_by_key(|set| (missing(set).len() + set.needed).cast_signed() - set.nodes.len().cast_signed());
    let weakest = weakest.cloned().unwrap_or_default();
    let missing = missing(&weakest);
    let total = weakest.nodes.len();
    let majority = weakest.needed;
    let reachable = total - missing.len();
    let names = missing.join(", ");
    let voters = Missing::among(cluster, |node| weakest.nodes.contains(&NodeId(node.node)));
    // A voter can also be missing because it runs without its role, or because this node does not know it yet.
    let start = |stopped: &str| format!("start {} again", if voters.answering().is_empty() { &names } else { stopped });
    if total > 0 && !survival.metadata.serves {
        report
            .add(
                Severity::Critical,
                "metadata-quorum-lost",
                missing,
                format!(
                    "{reachable} of {total} voting metadata servers are reachable, but {majority} are required: \
                 metadata cannot change and leaders cannot fail over"
                ),
                format!("{}; {RECOVER}", voters.advice(start)),
            )
            .with("answering", &voters.answering());
    } else if cluster.metadata_leader == 0 && total == 0 {
        let servers = Missing::among(cluster, |node| has_role(node, Role::MetadataServer));
        let advice = servers.advice(|_| "start the nodes with the role metadata-server".to_owned());
        report
            .add(
                Severity::Critical,
                "metadata-without-leader",
                vec!["metadata".to_owned()],
                "no metadata server has reported its state".to_owned(),
                format!("{advice}; {RECOVER}"),
            )
            .with("answering", &servers.answering());
    } else if cluster.metadata_leader == 0 {
        report.add(
            Severity::Critical,
            "metadata-without-leader",
            vec!["metadata".to_owned()],
            "the metadata servers have no known leader".to_owned(),
            "wait a few seconds for an election; if the problem persists, \
             check the logs of the nodes with the role metadata-server and the network between them",
        );
    } else if !missing.is_empty() && survival.metadata.tolerance.nodes == 0 {
        report
            .add(
                Severity::Warning,
                "metadata-at-risk",
                missing,
                format!(
                    "{reachable} of {total} voting metadata servers are reachable: after one more failure, \
                 metadata cannot change and leaders cannot fail over"
                ),
                voters.advice(|stopped| format!("{}, or remove it so that another node gets its vote", start(stopped))),
            )
            .with("answering", &voters.answering());
    }
}

pub(super) fn check_conflicts(cluster: &ClusterStatus, report: &mut Report) {
    let mut foreign = std::collections::BTreeSet::new();
    for node in &cluster.nodes {
        let status = node.status.as_ref();
        let Some(server) = status.and_then(|status| status.metadata_server.as_ref()) else {
            continue;
        };
        foreign.extend(server.foreign_addresses.iter().cloned());
        let is_member = |id: &&u32| cluster.nodes.iter().any(|node| node.node == **id);
        for witness in server.diverged_from.iter().filter(is_member) {
            report.add(
                Severity::Critical,
                "data-diverged",
                vec![node_subject(node.node), node_subject(*witness)],
                format!(
                    "{} has continued from an older copy of its data; {} has stopped, \
                     and may have acknowledged calls that the cluster has lost",
                    node_name(node),
                    name_of(cluster, *witness)
                ),
                "decide which data to keep; see \"A disk went back in time\" in docs/operate/recovery.md",
            );
        }
    }
    if !foreign.is_empty() {
        let addresses: Vec<String> = foreign.into_iter().collect();
        let message = format!("another cluster answers at {}", addresses.join(", "));
        report.add(
            Severity::Critical,
            "two-clusters",
            addresses,
            message,
            "stop the cluster that was created by mistake and move its data away, \
             or correct `metadata-client.addresses`",
        );
    }
}
