//! The commands of `abidectl` that change nodes, the replication and the placement, as requests to a node. Start at
//! [`Command::send`].

use std::time::Duration;

use abide_clock::now;
use abide_rpc::proto::cluster::{ClusterStatus, Problem};
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_rpc::proto::operations::{ChangeNode, GetConfig, GetHoldings, Reassign, Replication, SetConfig};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tonic::{Code, Status};

use super::waits::MOVED_MAX;
use crate::control::cluster::ControlPlane;
use crate::control::ctl::{Call, Ctl};
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::control::scenario::RECOVERY_MAX;
use crate::world::Violation;

/// Pause before a command is repeated, or its progress is read again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A command of `abidectl`. Nodes are names or IDs.
#[derive(Debug, Clone)]
pub(crate) enum Command {
    /// `nodes drain`, `undrain` and `remove`, and `metadata-server remove-node` and `add-node`.
    Nodes { change: Change, nodes: Vec<String>, force: bool },
    /// `config set`, with the number of replicas and the write quorum. Zero is the default.
    Replication(u32, u32),
    /// `partitions placement set` and `partitions leadership set`. Without arguments, all partitions get a new epoch.
    Reassign(Reassign),
}

/// How a command has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Accepted,
    Refused(String),
    /// The command may take effect, also later.
    Unknown(String),
}

impl Answer {
    fn of<T>(reply: Result<T, Status>) -> Self {
        let Err(error) = reply else {
            return Self::Accepted;
        };
        let reason = error.message().to_owned();
        match error.code() {
            Code::FailedPrecondition | Code::NotFound | Code::InvalidArgument | Code::Aborted => Self::Refused(reason),
            _ => Self::Unknown(reason),
        }
    }
}

impl Command {
    /// Changes the node on a host, without `--force`.
    pub(crate) fn node(change: Change, host: HostId) -> Self {
        Self::Nodes { change, nodes: vec![node_name(host)], force: false }
    }

    /// Sends the command once.
    pub(crate) fn send(&self, ctl: &Ctl) -> BoxFuture<'static, Answer> {
        let command = self.clone();
        let answer = match command.clone() {
            Self::Nodes { change, mut nodes, force } => {
                let request = ChangeNode {
                    node: nodes.remove(0),
                    further_nodes: nodes,
                    change: change.into(),
                    force,
                    ..ChangeNode::default()
                };
                let call = ctl.call(|to| async { OperationsClient::new(to).node(request).await });
                call.map(Answer::of).boxed()
            }
            Self::Replication(replicas, write_quorum) => {
                let replication = Replication { replicas, write_quorum, ..Replication::default() };
                let request = SetConfig { replication: Some(replication), ..SetConfig::default() };
                let call = ctl.call(move |to| async move { OperationsClient::new(to).change_config(request).await });
                call.map(Answer::of).boxed()
            }
            Self::Reassign(request) => {
                let call = ctl.call(|to| async { OperationsClient::new(to).reassign_partitions(request).await });
                call.map(Answer::of).boxed()
            }
        };
        let traced = move |answer: &Answer| tracing::info!(?command, ?answer, "command");
        answer.inspect(traced).boxed()
    }

    /// Repeats the command through a node until it is accepted.
    pub(crate) fn insist(&self, cluster: &mut ControlPlane, via: HostId) -> Result<(), Violation> {
        let deadline = now() + RECOVERY_MAX;
        loop {
            match cluster.ask(self.send(&cluster.ctl(via)))? {
                Answer::Accepted => return Ok(()),
                // An earlier try with an unknown outcome has taken effect.
                Answer::Refused(reason) if reason.contains("was already removed") => return Ok(()),
                answer if deadline < now() => {
                    return Err(Violation(format!("{self:?} is not accepted: {answer:?}")));
                }
                _ => cluster.run_for(POLL_INTERVAL)?,
            }
        }
    }
}

/// The `--wait` of `abidectl config set`.
pub(crate) fn wait_for_replication(cluster: &mut ControlPlane, via: HostId) -> Result<(), Violation> {
    let ctl = cluster.ctl(via);
    poll(cluster, "`config set --wait` does not return", || {
        let config = ctl.call(|to| async { OperationsClient::new(to).config(GetConfig {}).await });
        let left =
            config.map(|config| config.map(|config| (!config.unreconciled.is_empty()).then(|| format!("{config:?}"))));
        left.boxed()
    })
}

/// The `--wait` of `abidectl nodes drain`.
pub(crate) fn wait_for_drain(cluster: &mut ControlPlane, via: HostId, node: &str) -> Result<(), Violation> {
    let ctl = cluster.ctl(via);
    poll(cluster, "`nodes drain --wait` does not return", || {
        let node = node.to_owned();
        let held = ctl.call(|to| async {
            let request = GetHoldings { node };
            OperationsClient::new(to).node_holdings(request).await
        });
        let left = held.map(|held| {
            held.map(|held| {
                let has_partitions = [&held.leads, &held.replicas, &held.logs].map(|partitions| !partitions.is_empty());
                (held.votes || has_partitions.contains(&true)).then(|| format!("{held:?}"))
            })
        });
        left.boxed()
    })
}

/// Repeats `abidectl status` until it shows no problem that `matters` selects.
pub(crate) fn wait_for_status(
    cluster: &mut ControlPlane,
    via: HostId,
    matters: impl Fn(&Problem) -> bool + Clone + Send + 'static,
) -> Result<(), Violation> {
    let ctl = cluster.ctl(via);
    poll(cluster, "a problem does not end", || {
        let matters = matters.clone();
        let find = move |status: ClusterStatus| {
            let found = status.problems.into_iter().find(matters);
            found.map(|problem| format!("{}: {}", problem.code, problem.message))
        };
        ctl.status().map(|status| status.map(find)).boxed()
    })
}

/// Repeats `abidectl status` until it is healthy, and allows a node and so many `zones` to fail.
pub(crate) fn wait_until_healthy(cluster: &mut ControlPlane, via: HostId, zones: u32) -> Result<(), Violation> {
    let ctl = cluster.ctl(via);
    let find = move |status: ClusterStatus| {
        let mut problems = status.problems.into_iter();
        let found = problems.find(|problem| problem.severity != "notice");
        let has_spare = status.tolerance.is_some_and(|tolerance| tolerance.nodes > 0 && zones <= tolerance.zones());
        found
            .map(|problem| problem.message)
            .or_else(|| (!has_spare).then(|| format!("it allows only {:?}", status.tolerance)))
    };
    poll(cluster, "status does not become healthy", || ctl.status().map(move |status| status.map(find)).boxed())
}

/// Repeats a request until its reply names nothing that is left to do.
fn poll(cluster: &mut ControlPlane, what: &str, request: impl Fn() -> Call<Option<String>>) -> Result<(), Violation> {
    let deadline = now() + MOVED_MAX;
    loop {
        let left = match cluster.ask(request())? {
            Ok(None) => return Ok(()),
            Ok(Some(left)) => left,
            Err(error) => error.message().to_owned(),
        };
        if deadline < now() {
            let state = cluster.describe();
            return Err(Violation(format!("{what}: {left}{state}")));
        }
        cluster.run_for(POLL_INTERVAL)?;
    }
}
