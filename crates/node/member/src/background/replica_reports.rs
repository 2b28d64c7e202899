//! Reports to the metadata servers which replicas of this node lag and which have caught up.
//!
//! The controller moves leaders only to replicas that have caught up, and replicas only to nodes with room.
//! Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, sleep_until};
use abide_controller::ReplicaReport;
use abide_node_status::state::NodeState;
use abide_node_status::{peer_calls, replicas};
use abide_types::Role;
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
    let mut check_at = now();
    let mut last_report = ReplicaReport::default();
    let mut checks_since_report = REPEAT_AFTER_CHECKS;
    loop {
        let connected = tokio::select! {
            () = stop.cancelled() => return,
            () = sleep_until(check_at) => {
                check_at = now() + CHECK_INTERVAL;
                false
            }
            changed = peers.changed() => match changed {
                Ok(()) => true,
                Err(_) => return,
            },
        };
        let report = replicas::report(&state, member);
        checks_since_report += 1;
        if report.has_states_of(&last_report) && !connected && checks_since_report < REPEAT_AFTER_CHECKS {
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
