//! Hands the leadership of all partitions over to other nodes before this node stops.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, timeout, timeout_at};
use abide_log::LogChain;
use abide_metadata::{View, keys};
use abide_node_status::peer_calls;
use abide_node_status::state::Member;
use abide_types::{Epoch, NodeId, NodeIncarnation, PartitionId};

/// How often the notice is repeated, because the controller may have moved to another node.
const REPEAT_INTERVAL: Duration = Duration::from_millis(100);
/// A longer wait for steps is logged.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(1);

/// Returns when other nodes have taken over each partition that they can, or at the deadline.
pub(crate) async fn hand_over(member: &Member, deadline: Instant) {
    let own = member.incarnation();
    let led = led_by(&member.metadata.view(), own).len();
    let started = now();
    let outcome = timeout_at(deadline, wait_for_takeovers(member, own)).await;
    let left = led_by(&member.metadata.view(), own).len();
    match outcome {
        Ok(true) => tracing::info!(led, took = ?(now() - started), "leadership handed over"),
        Ok(false) => tracing::info!(led, left, "no other node can take over"),
        Err(_) => tracing::warn!(led, left, "some partitions were not handed over in time"),
    }
}

/// Waits until the new leaders have the results of the steps that run over this node's connections. Returns sooner at
/// the deadline, or if no other node stays.
pub(crate) async fn finish_steps(member: &Member, deadline: Instant) {
    let Some(orphans) = member.invoker.get().and_then(|invoker| invoker.orphans()) else {
        return;
    };
    let finished = async {
        let mut announce_at = Some(now() + ANNOUNCE_AFTER);
        loop {
            let view = member.metadata.view();
            // The notice also tells the nodes that stop at the same time that this one does not stay.
            peer_calls::send_notice(
                &member.fabric,
                view.nodes.members().map(|(node, _)| node),
                peer_calls::leaving_notice(),
            );
            let without_successor = led_by(&view, member.incarnation());
            if member.controller.staying_nodes(&view).is_empty() || !orphans.is_needed(&without_successor).await {
                return;
            }
            if announce_at.take_if(|at| *at <= now()).is_some() {
                // cluster.sh reads the time from this line.
                let seconds = deadline.saturating_duration_since(now()).as_secs();
                tracing::warn!("waiting up to {seconds} s for running steps; send the signal again to stop now");
            }
            abide_clock::sleep(REPEAT_INTERVAL).await;
        }
    };
    if timeout_at(deadline, finished).await.is_err() {
        tracing::warn!("some steps have outlasted `shutdown-timeout`, and will run again");
    }
}

/// Returns `true` when all partitions have new leaders, and `false` if the remaining ones have no replica on a node that
/// stays.
async fn wait_for_takeovers(member: &Member, own: NodeIncarnation) -> bool {
    let mut views = member.metadata.watch();
    let led = led_by(&views.borrow_and_update(), own);
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        let mut remaining = BTreeSet::from_iter(led_by(&view, own));
        remaining.extend(led.iter().copied().filter(|partition| !is_taken_over(&view, *partition)));
        if remaining.is_empty() {
            return true;
        }
        let staying = member.controller.staying_nodes(&view);
        if !remaining.iter().any(|partition| has_replica_on(&view, *partition, &staying)) {
            return false;
        }
        let nodes = view.nodes.members().map(|(node, _)| node);
        peer_calls::send_notice(&member.fabric, nodes, peer_calls::leaving_notice());
        // If the watch is closed, the metadata client has stopped and the deadline ends the wait.
        let _ = timeout(REPEAT_INTERVAL, views.changed()).await;
    }
}

fn led_by(view: &View, own: NodeIncarnation) -> Vec<PartitionId> {
    let table = view.partition_table.partitions.iter();
    let led = table.filter(|(_, entry)| entry.leader == Some(own));
    led.map(|(partition, _)| *partition).collect()
}

/// Whether one of `nodes` is a voter of the partition. Only a voter can lead.
fn has_replica_on(view: &View, partition: PartitionId, nodes: &[NodeId]) -> bool {
    let entry = view.partition_table.partitions.get(&partition);
    entry.is_some_and(|entry| entry.replicas.iter().any(|node| nodes.contains(node)))
}

/// Whether the next leader has opened its own segment, so that it no longer needs this node.
fn is_taken_over(view: &View, partition: PartitionId) -> bool {
    let granted = view.partition_table.partitions.get(&partition).map_or(Epoch(0), |entry| entry.epoch);
    let chain = view.raw(&keys::log(partition)).and_then(|stored| LogChain::from_json(&stored.value).ok());
    chain.is_some_and(|chain| chain.epoch() >= granted)
}
