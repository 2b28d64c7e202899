//! Collects problems, and words that several checks share.

use std::collections::BTreeMap;

use abide_rpc::proto::cluster::{ClusterStatus, NodeEntry, PartitionEntry, Problem, ReplicaStatus};
use abide_types::Role;

/// The number of partitions that a message lists. Longer lists become a count.
const MAX_LISTED: usize = 8;

/// How urgent a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// Requests fail or data is at risk.
    Critical,
    /// The cluster works with reduced redundancy or capacity.
    Warning,
    /// Nothing is wrong, but the state should be temporary.
    Notice,
}

impl Severity {
    pub(crate) const ALL: [Self; 3] = [Self::Critical, Self::Warning, Self::Notice];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }
}

/// The problems found so far.
#[derive(Default)]
pub(super) struct Report(Vec<(Severity, Problem)>);

impl Report {
    /// Adds a problem. `subjects` are the affected nodes and partitions.
    pub(super) fn add(
        &mut self,
        severity: Severity,
        code: &str,
        subjects: Vec<String>,
        message: String,
        advice: impl Into<String>,
    ) -> Values<'_> {
        let problem = Problem {
            severity: severity.name().to_owned(),
            code: code.to_owned(),
            subjects,
            message,
            advice: advice.into(),
            values: BTreeMap::new(),
        };
        Values(&mut self.0.push_mut((severity, problem)).1.values)
    }

    /// Adds a problem of `partitions`, if there are any.
    pub(super) fn add_partitions(
        &mut self,
        severity: Severity,
        code: &str,
        partitions: &[u32],
        message: impl FnOnce(&str) -> String,
        advice: &str,
    ) -> Option<Values<'_>> {
        if partitions.is_empty() {
            return None;
        }
        let message = message(&list_partitions(partitions));
        Some(self.add(severity, code, subjects(partitions), message, advice).partitions(partitions))
    }

    /// The most severe first. Of the same severity, a missing node comes first, because other problems follow from it.
    pub(super) fn into_problems(mut self) -> Vec<Problem> {
        let is_cause = |code: &str| matches!(code, "node-dead" | "node-unreachable");
        self.0.sort_by_key(|(severity, problem)| (*severity, !is_cause(&problem.code)));
        self.0.into_iter().map(|(_, problem)| problem).collect()
    }
}

/// The parts of a problem's message that a translation needs.
pub(super) struct Values<'a>(&'a mut BTreeMap<String, String>);

impl Values<'_> {
    /// Adds a value, unless it is empty.
    pub(super) fn with(self, name: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.0.insert(name.to_owned(), value.to_owned());
        }
        self
    }

    pub(super) fn partitions(self, partitions: &[u32]) -> Self {
        let numbers: Vec<String> = partitions.iter().map(u32::to_string).collect();
        self.with("partitions", &numbers.join(","))
    }
}

/// `N1 (node1)`.
pub(super) fn node_name(node: &NodeEntry) -> String {
    format!("N{} ({})", node.node, node.name)
}

/// The same for an ID.
pub(super) fn name_of(cluster: &ClusterStatus, id: u32) -> String {
    let node = cluster.nodes.iter().find(|node| node.node == id);
    node.map_or_else(|| node_subject(id), node_name)
}

/// `N1`.
pub(super) fn node_subject(node: u32) -> String {
    format!("N{node}")
}

/// `partition 3` for each.
pub(super) fn subjects(partitions: &[u32]) -> Vec<String> {
    let subjects = partitions.iter();
    subjects.map(|partition| format!("partition {partition}")).collect()
}

/// `partition 3`, `partitions 1, 2`, `40 partitions`.
pub(super) fn list_partitions(partitions: &[u32]) -> String {
    match partitions {
        [one] => format!("partition {one}"),
        few if few.len() <= MAX_LISTED => {
            let names: Vec<String> = few.iter().map(u32::to_string).collect();
            format!("partitions {}", names.join(", "))
        }
        many => format!("{} partitions", many.len()),
    }
}

/// `40 seconds`, `3 minutes`, `2 hours`.
pub(super) fn duration(millis: u64) -> String {
    let seconds = millis / 1000;
    let (count, unit) = match seconds {
        0..120 => (seconds, "second"),
        120..7200 => (seconds / 60, "minute"),
        7200..172_800 => (seconds / 3600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural}")
}

/// `2027-03-01T12:00:00Z` for milliseconds since 1970.
pub(super) fn time(millis: u64) -> String {
    jiff::Timestamp::from_second((millis / 1000).cast_signed()).unwrap_or(jiff::Timestamp::MAX).to_string()
}

/// Whether a node reported its status and is not considered dead.
pub(super) fn is_reachable(node: &NodeEntry) -> bool {
    node.status.is_some() && !node.is_dead()
}

/// A reachable node that can take the place of a missing one. Without it, a removal repairs nothing.
pub(super) fn spare_node(cluster: &ClusterStatus, fits: impl Fn(&NodeEntry) -> bool) -> Option<String> {
    let spare = cluster.nodes.iter().find(|node| is_reachable(node) && fits(node));
    spare.map(|node| node_subject(node.node))
}

/// Whether a node has the roles for replicas and is not draining.
pub(crate) fn can_hold_replicas(node: &NodeEntry) -> bool {
    has_role(node, Role::Worker) && has_role(node, Role::LogServer) && node.is_active()
}

/// Whether a node had a role at its last start.
pub(crate) fn has_role(node: &NodeEntry, role: Role) -> bool {
    node.roles.contains(&role.to_string())
}

/// The leader of a partition, if it is reachable.
pub(super) fn reachable_leader<'a>(cluster: &'a ClusterStatus, entry: &PartitionEntry) -> Option<&'a NodeEntry> {
    let mut nodes = cluster.nodes.iter();
    nodes.find(|node| node.node == entry.leader && is_reachable(node))
}

/// A node's replica of a partition.
pub(crate) fn replica(node: &NodeEntry, partition: u32) -> Option<&ReplicaStatus> {
    let mut replicas = node.status.as_ref()?.replicas.iter();
    replicas.find(|replica| replica.partition == partition)
}
