//! What holders tell operators about their runners.

use std::collections::BTreeMap;

use abide_types::NodeId;
use serde::{Deserialize, Serialize};

/// The runners of a cluster.
#[derive(Debug, Default)]
pub struct Report {
    /// The runners by their name. A registered name is listed even without a runner.
    pub names: BTreeMap<String, NameReport>,
    /// The nodes that have not answered.
    pub silent: Vec<NodeId>,
}

/// The runners of one name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NameReport {
    /// Their tunnels. A runner can have one to each node.
    pub tunnels: Vec<TunnelReport>,
    /// When a tunnel last ended, in milliseconds since 1970. A holder forgets this when it restarts.
    pub left_at: Option<u64>,
}

/// One tunnel.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TunnelReport {
    /// The ID that the runner has chosen for itself.
    pub runner: String,
    /// The ID of the holder.
    pub node: u32,
    /// The address from which the runner, or its proxy, has connected.
    pub address: Option<String>,
    /// The name of its token.
    pub token: String,
    /// When it has connected, in milliseconds since 1970.
    pub connected_at: u64,
    /// Whether it gets attempts.
    pub state: TunnelState,
    /// The most attempts that it carries at once.
    pub slots: usize,
    /// The attempts that it carries now, including those that are about to start.
    pub running: usize,
    /// How many of them only await a call, and cannot suspend.
    pub idle: usize,
}

/// Whether a tunnel gets attempts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TunnelState {
    /// It does, as far as it has free slots.
    Ready,
    /// The runner has not yet answered its first discovery.
    Starting,
    /// The runner does not answer pings.
    Silent,
    /// The runner or its holder stops. Running attempts continue.
    Draining,
    /// The runner cannot run the handlers of its name, for this reason.
    Unusable(String),
}

impl Report {
    pub(crate) fn add(&mut self, names: BTreeMap<String, NameReport>) {
        for (name, report) in names {
            let known = self.names.entry(name).or_default();
            known.tunnels.extend(report.tunnels);
            known.left_at = known.left_at.max(report.left_at);
        }
    }
}
