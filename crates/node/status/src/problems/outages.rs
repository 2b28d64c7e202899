//! Says for which nodes a partition waits after an outage beyond its tolerance, and what an operator can do instead of
//! waiting. Also reports what an outage can leave behind: a low write quorum, and copies that were set aside.

use std::collections::{BTreeMap, BTreeSet};

use abide_partition_store::ASIDE_FOLDER;
use abide_rpc::ReplicaState;
use abide_rpc::proto::cluster::ClusterStatus;
use abide_types::{NodeId, PartitionId, Role};

use super::links::Missing;
use super::report::{
    Report, Severity, can_hold_replicas, is_reachable, list_partitions, name_of, node_name, node_subject, replica,
    subjects,
};
use crate::survival::{Layout, PartitionVerdict, Survival};

/// A replica tries all sources more often than this.
const STALLED_MS: u64 = 5000;

const RECOVER: &str = "if the disks are lost for good, run `abidectl recover`";
const PURGE: &str = "unless you miss calls after a recovery, delete them with `abidectl recover purge`";

/// What a partition that has stopped lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lack {
    Quorum,
    /// Enough replicas answer, but the data is on other nodes.
    Store,
}

impl Lack {
    /// `None` if the partition serves, or lacks only a leader.
    pub(super) fn of(
        cluster: &ClusterStatus,
        layout: &Layout,
        id: PartitionId,
        judged: &PartitionVerdict,
    ) -> Option<Self> {
        if !judged.has_quorum {
            return Some(Self::Quorum);
        }
        let is_elsewhere = || !layout.awaited(id).is_empty() || has_only_unproven_stores(cluster, id);
        let has_worker = || layout.live_voters(id).iter().any(|node| layout.works_as(*node, Role::Worker));
        (!judged.has_store && has_worker() && (is_elsewhere() || finds_no_source(cluster, id))).then_some(Self::Store)
    }
}

/// Whether no running replica fetches or applies anything. Damaged and stopped ones have their own problems.
fn finds_no_source(cluster: &ClusterStatus, id: PartitionId) -> bool {
    let mut replicas = cluster.nodes.iter().filter_map(|node| replica(node, id.0.into())).peekable();
    replicas.peek().is_some()
        && replicas.all(|replica| replica.state() != ReplicaState::Stopped && replica.stalled_ms > Some(STALLED_MS))
}

fn has_only_unproven_stores(cluster: &ClusterStatus, id: PartitionId) -> bool {
    let stores = cluster.nodes.iter().flat_map(|node| &node.status).flat_map(|status| &status.former_stores);
    let mut stores = stores.filter(|store| store.partition == u32::from(id.0)).peekable();
    stores.peek().is_some() && stores.all(|store| !store.is_proven)
}

/// Partitions that have stopped for the same reason.
pub(super) struct Stopped<'a> {
    pub(super) cluster: &'a ClusterStatus,
    pub(super) layout: &'a Layout,
    pub(super) partitions: &'a [u32],
}

impl Stopped<'_> {
    pub(super) fn report_lack_of_quorum(&self, survival: &Survival, report: &mut Report) {
        let has_all_records = self.ids().all(|id| survival.partitions[&id].has_all_records);
        let mut awaited = self.awaited();
        if has_all_records {
            // Any worker could become a successor, and each one counts for the write quorum until it is removed.
            let absent = self.cluster.nodes.iter().filter(|node| can_hold_replicas(node) && !is_reachable(node));
            awaited.extend(absent.map(|node| NodeId(node.node)));
        }
        let remedy = if awaited.is_empty() {
            "start a further node with the roles worker and log-server"
        } else if !self.missing(&awaited).answering().is_empty() {
            "the other replicas have all records, so the partitions continue as soon as these nodes are back"
        } else {
            "the other replicas have all records, so you can remove these nodes if they are lost for good"
        };
        let alternative = if !has_all_records {
            RECOVER.to_owned()
        } else if survival.metadata.serves {
            let left = self.ids().map(|id| self.layout.live_voters(id).len()).min().unwrap_or(0).max(1);
            let disks = if left == 1 { "one disk".to_owned() } else { format!("{left} disks") };
            format!(
                "{remedy}. To serve now, lower the write quorum with `abidectl config set --replication {left}`. \
                 All partitions then keep fewer copies, and the loss of {disks} loses acknowledged calls"
            )
        } else {
            format!("{remedy}, once the metadata servers have a majority")
        };
        self.report("partitions-without-quorum", "too few reachable replicas to commit", &awaited, alternative, report);
    }

    pub(super) fn report_lack_of_store(&self, report: &mut Report) {
        self.report(
            "partitions-without-store",
            "no reachable replica has the data",
            &self.awaited(),
            RECOVER.to_owned(),
            report,
        );
    }

    fn report(&self, code: &str, what: &str, awaited: &BTreeSet<NodeId>, alternative: String, report: &mut Report) {
        if self.partitions.is_empty() {
            return;
        }
        let names: Vec<String> = awaited.iter().map(|node| name_of(self.cluster, node.0)).collect();
        let names = names.join(", ");
        let mut message = format!("{what}: {}", list_partitions(self.partitions));
        if !awaited.is_empty() {
            message += &format!("; waiting for {names}");
        }
        let missing = self.missing(awaited);
        let mut advice = Vec::new();
        if awaited.iter().any(|node| !self.layout.answers(*node)) {
            advice.push(missing.advice(|_| "start the dead nodes again".to_owned()));
        }
        if awaited.iter().any(|node| self.layout.answers(*node)) {
            advice.push("restart the nodes that lack a role with the roles worker and log-server".to_owned());
        }
        advice.push(alternative);
        report
            .add(Severity::Critical, code, subjects(self.partitions), message, advice.join("; "))
            .partitions(self.partitions)
            .with("nodes", &names)
            .with("answering", &missing.answering());
    }

    fn missing(&self, awaited: &BTreeSet<NodeId>) -> Missing {
        Missing::among(self.cluster, |node| awaited.contains(&NodeId(node.node)))
    }

    fn awaited(&self) -> BTreeSet<NodeId> {
        self.ids().flat_map(|id| self.layout.awaited(id)).collect()
    }

    fn ids(&self) -> impl Iterator<Item = PartitionId> {
        self.partitions.iter().map(|partition| PartitionId(*partition as u16))
    }
}

/// Reports partitions that acknowledge calls from fewer disks than `configured`, and that no move is about to change.
pub(super) fn check_write_quorums(cluster: &ClusterStatus, configured: u32, report: &mut Report) {
    let settled = cluster.partitions.iter().filter(|entry| entry.next.is_empty());
    let low = settled.filter(|entry| (1..configured).contains(&entry.write_quorum));
    let lowest = low.clone().map(|entry| entry.write_quorum).min().unwrap_or(configured);
    let partitions: Vec<u32> = low.map(|entry| entry.partition).collect();
    report.add_partitions(
        Severity::Notice,
        "write-quorum-low",
        &partitions,
        |partitions| format!("the write quorum is {lowest} instead of {configured}: {partitions}"),
        "start or add nodes with the roles worker and log-server; until they have caught up, \
         fewer disks have each acknowledged call",
    );
}

pub(super) fn check_copies_set_aside(cluster: &ClusterStatus, report: &mut Report) {
    for node in &cluster.nodes {
        let mib = node.status.as_ref().map_or(0, |status| status.bytes_set_aside).div_ceil(1 << 20);
        if mib > 0 {
            report.add(
                Severity::Notice,
                "stores-set-aside",
                vec![node_subject(node.node)],
                format!(
                    "{} keeps {mib} MiB of stores in `{ASIDE_FOLDER}` that may be of another history",
                    node_name(node)
                ),
                PURGE,
            );
        }
    }
    let replicas = cluster.nodes.iter().flat_map(|node| &node.status).flat_map(|status| &status.replicas);
    let keeping = replicas.filter(|replica| replica.snapshot_bytes_set_aside > 0);
    let sizes: BTreeMap<u32, u64> = keeping.map(|leader| (leader.partition, leader.snapshot_bytes_set_aside)).collect();
    let mib = sizes.values().sum::<u64>().div_ceil(1 << 20);
    report.add_partitions(
        Severity::Notice,
        "snapshots-set-aside",
        &Vec::from_iter(sizes.into_keys()),
        |partitions| format!("the repository keeps {mib} MiB of snapshots from before a recovery: {partitions}"),
        PURGE,
    );
}
