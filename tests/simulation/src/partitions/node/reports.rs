//! Decides when a node tells the others about itself, as the background tasks of `abide-node` do. The crate
//! `abide-node-status` creates the reports.

use std::time::Duration;

use abide_clock::{now, sleep, sleep_until};
use abide_metadata::{Nodes, Supports};
use abide_node_operations::commit;
use abide_node_status::peer_calls;
use abide_node_status::state::{Member, NodeState};
use abide_probe::flaw::{self, Flaw};
use abide_processor::STATE_MACHINE_VERSION;
use abide_rpc::proto::cluster::notice;
use abide_types::Feature;
use futures::FutureExt as _;

use super::machine::Machine;

/// How often a node checks its replicas.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// An unchanged report is repeated after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(10);
/// How often a node that stops repeats that it leaves, and for how many rounds.
const LEAVING: (Duration, u32) = (Duration::from_millis(100), 20);

/// Writes to the metadata which version of the state machine this node supports. A node with an earlier version
/// announces no features.
pub(super) async fn support(member: &Member, version: u32) {
    // Both defects were possible before a cluster had learners.
    let flaws = [Flaw::IncompleteCopyVotes, Flaw::WaitIgnoresCopies];
    let withheld = Feature::Learners.name().filter(|_| flaws.into_iter().any(flaw::is_planted));
    let features = Feature::names();
    let features = features.filter(|it| version == STATE_MACHINE_VERSION && Some(*it) != withheld);
    let supports =
        Supports { state_machine: version, features: features.map(str::to_owned).collect(), ..Supports::default() };
    let announce = |nodes: &mut Nodes| {
        let entry = nodes.nodes.get_mut(&member.joined.node);
        let former = entry.map(|it| std::mem::replace(&mut it.supports, supports.clone()));
        Ok(former.is_some_and(|former| former != supports))
    };
    while commit::change(&member.metadata, announce).boxed().await.is_err() {
        sleep(REPORT_INTERVAL / 5).await;
    }
}

/// Reports to the controllers which replicas could lead: after a change, when a node connects, and at intervals.
pub(super) async fn replicas(state: &NodeState, member: &Member, machine: &Machine) {
    let mut peers = member.fabric.peers();
    let (mut check_at, mut repeat_at) = (now(), now());
    loop {
        tokio::select! {
            biased;
            Ok(()) = peers.changed() => repeat_at = now(),
            () = sleep_until(check_at) => check_at = now() + REPORT_INTERVAL,
        }
        let report = abide_node_status::replicas::report(state, member);
        if report.has_states_of(&machine.running.lock().report) && now() < repeat_at {
            continue;
        }
        repeat_at = now() + REPEAT_AFTER;
        notify(member, peer_calls::replicas_notice(&report));
        machine.running.lock().report = report;
    }
}

/// Asks the controllers for other leaders, until they are selected or the time is up.
pub(super) async fn leave(member: &Member) {
    for _ in 0..LEAVING.1 {
        notify(member, peer_calls::leaving_notice());
        sleep(LEAVING.0).await;
        let view = member.metadata.view();
        let mut entries = view.partition_table.partitions.values();
        if entries.all(|entry| entry.leader != Some(member.incarnation())) {
            return;
        }
    }
}

fn notify(member: &Member, notice: notice::Body) {
    let view = member.metadata.view();
    let nodes = view.nodes.members().map(|(node, _)| node);
    peer_calls::send_notice(&member.fabric, nodes, notice);
}
