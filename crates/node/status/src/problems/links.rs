//! Reports broken links, and tells stopped nodes from those that run but cannot be reached.
//!
//! Each node reports the last error of its connections. If that error shows a process at the address of a missing node,
//! a start or a removal would not help, and the advice names the [`Obstacle`] instead.

use abide_rpc::proto::cluster::link_failure::Answer;
use abide_rpc::proto::cluster::{ClusterStatus, LinkFailure, NodeEntry};

use super::report::{Report, Severity, Values, is_reachable, name_of, node_subject};

/// Why a node that may be running cannot be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// Another member answers at its address.
    OtherNode,
    /// The TLS handshake fails.
    Tls,
    /// A process at its address closes or rejects connections.
    Declined,
    /// It connects to others, but nothing answers at its address.
    OneWay,
}

impl Obstacle {
    /// `None` if nothing shows that a process runs.
    pub(super) fn of(failure: &LinkFailure) -> Option<Self> {
        match failure.answer() {
            Answer::OtherNode => Some(Self::OtherNode),
            Answer::TlsError => Some(Self::Tls),
            Answer::Declined => Some(Self::Declined),
            Answer::None => failure.has_inbound.then_some(Self::OneWay),
        }
    }

    /// The name for translations.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::OtherNode => "other-node",
            Self::Tls => "tls",
            Self::Declined => "declined",
            Self::OneWay => "one-way",
        }
    }

    /// How to reach `node` again.
    pub(super) fn advice(self, node: u32) -> String {
        match self {
            Self::OtherNode => format!(
                "set `advertised-address` of N{node} to an address at which the other nodes reach it, restart it, \
                 and confirm its move"
            ),
            Self::Tls => format!(
                "check `tls.mode`, the certificates and `tls.authority-file` of N{node} and of the node that connects to it; \
                 a node names the defect of its own certificate in its log"
            ),
            Self::Declined => format!(
                "a process answers at the address of N{node}, so read its log; it may not have joined yet, or have \
                 another `tls.mode`. If it is another program or cluster, correct `advertised-address`"
            ),
            Self::OneWay => format!(
                "N{node} runs and connects to other nodes; check that its `advertised-address` leads to its node \
                 port, and that the network lets connections to that port through"
            ),
        }
    }
}

/// Why `from` has no connection to `to`. `None` if it has one, or has not answered.
pub(super) fn failure(cluster: &ClusterStatus, from: u32, to: u32) -> Option<&LinkFailure> {
    let status = cluster.nodes.iter().find(|node| node.node == from)?.status.as_ref()?;
    status.link_failures.iter().find(|failure| failure.node == to)
}

/// The nodes that a problem waits for, as the answering node sees them.
pub(super) struct Missing {
    /// The nodes without a sign of a process.
    stopped: Vec<String>,
    /// The nodes with an [`Obstacle`].
    answering: Vec<String>,
}

impl Missing {
    /// The `wanted` nodes that are not reachable.
    pub(super) fn among(cluster: &ClusterStatus, wanted: impl Fn(&NodeEntry) -> bool) -> Self {
        let mut missing = Self { stopped: Vec::new(), answering: Vec::new() };
        for node in cluster.nodes.iter().filter(|node| wanted(node) && !is_reachable(node)) {
            match failure(cluster, cluster.node, node.node).and_then(Obstacle::of) {
                Some(_) => missing.answering.push(node_subject(node.node)),
                None => missing.stopped.push(node_subject(node.node)),
            }
        }
        missing
    }

    /// The nodes with an obstacle, with commas between them.
    pub(super) fn answering(&self) -> String {
        self.answering.join(", ")
    }

    /// Adds the nodes with an obstacle to the values of a problem, if there is one.
    pub(super) fn note(&self, problem: Option<Values<'_>>) {
        if let Some(values) = problem {
            values.with("answering", &self.answering());
        }
    }

    /// How to get the nodes back. `for_stopped` gives the advice for the names of the stopped ones.
    pub(super) fn advice(&self, for_stopped: impl FnOnce(&str) -> String) -> String {
        let stopped = self.stopped.join(", ");
        if self.answering.is_empty() {
            return for_stopped(&stopped);
        }
        let reconnect = format!("repair the connections to {} as their own problems advise", self.answering());
        if stopped.is_empty() { reconnect } else { format!("{reconnect}; for {stopped}: {}", for_stopped(&stopped)) }
    }
}

pub(super) fn check(cluster: &ClusterStatus, report: &mut Report) {
    for link in &cluster.broken_links {
        let directions = [(link.one, link.other), (link.other, link.one)].into_iter();
        let failures = directions.filter_map(|(from, to)| Some((from, failure(cluster, from, to)?)));
        // An answer says more than a timeout in the other direction.
        let seen = failures.min_by_key(|(_, failure)| failure.answer() == Answer::None);
        let mut message = format!(
            "the link between {} and {} is broken in at least one direction",
            name_of(cluster, link.one),
            name_of(cluster, link.other)
        );
        let cause = seen.map(|(from, failure)| format!("N{from} cannot reach N{}: {}", failure.node, failure.error));
        message.extend(cause.iter().map(|cause| format!(": {cause}")));
        let obstacle = seen.and_then(|(_, failure)| Some((failure.node, Obstacle::of(failure)?)));
        let advice = match obstacle {
            Some((node, obstacle)) => obstacle.advice(node),
            None => "check firewalls, routes and the MTU: \
                     each node must be able to connect to the `advertised-address` of each other node"
                .to_owned(),
        };
        let subjects = vec![node_subject(link.one), node_subject(link.other)];
        report
            .add(Severity::Warning, "link-broken", subjects, message, advice)
            .with("cause", cause.as_deref().unwrap_or_default())
            .with("obstacle", obstacle.map_or("", |(_, obstacle)| obstacle.name()));
    }
}
