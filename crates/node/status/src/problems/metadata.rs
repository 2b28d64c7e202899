//! Checks the quorum and the leader of the metadata servers, and that they have one history.

use std::collections::BTreeMap;

use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry};
use abide_types::{NodeId, Relation, Role};

use super::links::Missing;
use super::report::{Report, Severity, has_role, name_of, node_name, node_subject, spare_node};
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
        let can_vote = |node: &NodeEntry| has_role(node, Role::MetadataServer) && node.is_active();
        let spare = spare_node(cluster, |node| can_vote(node) && !weakest.nodes.contains(&NodeId(node.node)));
        let advice = |stopped: &str| match &spare {
            Some(spare) => format!("{}, or remove it so that {spare} can get its vote", start(stopped)),
            None => start(stopped),
        };
        report
            .add(
                Severity::Warning,
                "metadata-at-risk",
                missing,
                format!(
                    "{reachable} of {total} voting metadata servers are reachable: after one more failure, \
                 metadata cannot change and leaders cannot fail over"
                ),
                voters.advice(advice),
            )
            .with("spare", spare.as_deref().unwrap_or_default())
            .with("answering", &voters.answering());
    }
}

pub(super) fn check_conflicts(cluster: &ClusterStatus, report: &mut Report) {
    let mut foreign = BTreeMap::new();
    for node in &cluster.nodes {
        let status = node.status.as_ref();
        let Some(server) = status.and_then(|status| status.metadata_server.as_ref()) else {
            continue;
        };
        for address in &server.foreign_addresses {
            foreign.entry(address).or_insert(Relation::Unrelated);
        }
        foreign
            .extend(server.related.iter().map(|related| (&related.address, Relation::from_number(related.relation))));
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
    let mut by_relation: BTreeMap<Relation, Vec<String>> = BTreeMap::new();
    for (address, relation) in foreign {
        by_relation.entry(relation).or_default().push(address.clone());
    }
    for (relation, addresses) in by_relation {
        report_other_cluster(relation, addresses, report);
    }
}

fn report_other_cluster(relation: Relation, addresses: Vec<String>, report: &mut Report) {
    const REJOIN: &str = "move their data away, and start them with the new cluster in `metadata-client.addresses`";
    let (name, other, advice) = match relation {
        Relation::Unrelated | Relation::Same => (
            "",
            "another cluster",
            "stop the cluster that was created by mistake and move its data away, or correct `metadata-client.addresses`"
                .to_owned(),
        ),
        Relation::RecoveredFromThis => (
            "recovered-from-this",
            "this cluster is the original; one that was recovered from a copy of its data",
            format!(
                "stop the copy, and make a staging cluster from a backup instead; only if the copy has replaced this \
                 cluster, stop the nodes here, {REJOIN}"
            ),
        ),
        Relation::SourceOfRecovery => (
            "source-of-recovery",
            "this cluster was recovered from a copy of the data; the original cluster still",
            format!(
                "if the original serves your clients, stop this cluster, and make a staging cluster from a backup \
                 instead; if this cluster has replaced it, stop the original's nodes, {REJOIN}"
            ),
        ),
        Relation::RecoveredAlike => (
            "recovered-alike",
            "two clusters were recovered from the same one; the other",
            "keep the one that serves your clients; stop the nodes of the other, and move their data away".to_owned(),
        ),
        Relation::RestoredFromThis => (
            "restored-from-this",
            "this cluster is the original; one that was restored from its backup",
            format!(
                "if the restored cluster is a test, stop it, or give it addresses that this cluster does not use; if it \
                 has replaced this cluster, stop the nodes here, {REJOIN}"
            ),
        ),
        Relation::SourceOfRestore => (
            "source-of-restore",
            "this cluster was restored from a backup; the original cluster still",
            format!(
                "if this cluster has replaced the original, stop the original's nodes, {REJOIN}; if this cluster is a \
                 test, neither use nor list the addresses of the original"
            ),
        ),
    };
    let message = format!("{other} answers at {}", addresses.join(", "));
    report.add(Severity::Critical, "two-clusters", addresses, message, advice).with("relation", name);
}
