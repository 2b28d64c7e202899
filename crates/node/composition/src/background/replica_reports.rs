//! Reports to the metadata servers which replicas of this node lag and which have caught up.
//!
//! The controller moves leaders only to replicas that have caught up. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_controller::ReplicaReport;
use abide_log::{LocalLog, LogChain};
use abide_metadata::{View, keys};
use abide_node_status::peer_calls;
use abide_node_status::replicas::{self, MAX_SETTLED_LAG_RECORDS};
use abide_node_status::state::{Member, NodeState};
use abide_rpc::proto::cluster::ReplicaStatus;
use abide_types::{PartitionId, Role};
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

/// How often the replicas are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// An unchanged report is repeated after this many checks, because notices may be lost.
const REPEAT_AFTER_CHECKS: u32 = 20;

/// Sends a report when it changes, when a node connects, and at regular intervals.
pub(crate) async fn run(state: Arc<NodeState>, stop: CancellationToken) {
    let Some(member) = state.member.get() else {
        return;
    };
    let mut peers = member.fabric.peers();
    let mut checks = interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_report = ReplicaReport::default();
    let mut checks_since_report = 0;
    loop {
        let connected = tokio::select! {
            () = stop.cancelled() => return,
            _ = checks.tick() => false,
            changed = peers.changed() => match changed {
                Ok(()) => true,
                Err(_) => return,
            },
        };
        let report = report(member);
        checks_since_report += 1;
        if report == last_report && !connected && checks_since_report < REPEAT_AFTER_CHECKS {
            continue;
        }
        checks_since_report = 0;
        let view = member.metadata.view();
        let servers = view.nodes.with_role(Role::MetadataServer);
        let servers = servers.map(|(node, _)| node);
        let notice = peer_calls::replicas_notice(&report);
        peer_calls::send_notice(&member.fabric, servers, notice);
        last_report = report;
    }
}

fn report(member: &Member) -> ReplicaReport {
    let view = member.metadata.view();
    let mut report = ReplicaReport::default();
    for status in replicas::statuses(member) {
        let Ok(id) = u16::try_from(status.partition) else {
            continue;
        };
        let partition = PartitionId(id);
        if matches!(&*status.state, "catching-up" | "rebuilding" | "stopped") {
            report.behind.insert(partition);
        } else if has_caught_up(&view, member, partition, &status) {
            report.caught_up.insert(partition);
        }
    }
    report
}

/// Whether this replica could replace any other replica of the partition.
///
/// It follows the latest epoch, its log server is a voter of that epoch's segment and knows of commits in it, and
/// almost all committed records are applied.
fn has_caught_up(
    view: &View,
    member: &Member,
    partition: PartitionId,
    status: &ReplicaStatus,
) -> bool {
    let granted = view.partition_table.partitions.get(&partition);
    let chain = view
        .raw(&keys::log(partition))
        .and_then(|stored| LogChain::from_json(&stored.value).ok());
    let (Some(granted), Some(chain), Some(server)) = (granted, chain, &member.log_server) else {
        return false;
    };
    let Some(open) = chain.last() else {
        return false;
    };
    let committed = *LocalLog::subscribe(&**server, partition).borrow();
    granted.epoch == open.epoch()
        && status.epoch == open.epoch().0
        && open.storage(member.joined.node).is_some()
        && open.base() < committed
        && committed.0.saturating_sub(status.applied + 1) <= MAX_SETTLED_LAG_RECORDS
}
