//! Replaces the leader of the metadata plane sooner than Raft would, and in cases that Raft does not notice.
//!
//! Raft's timeouts are long enough for round trips between continents, so the failure detector knows earlier that a
//! leader is dead. The voters that still respond then start elections one after the other, until one succeeds.
//!
//! The detector also knows when other nodes cannot connect to the leader. The leader then hands over to a voter with
//! fewer broken links. Start at [`Elections::update`].

use std::time::Duration;

use abide_clock::Instant;
use abide_metadata::MetadataServer;
use abide_types::NodeId;

use crate::monitor::Monitor;

/// The time that one voter has to win an election, in addition to two round trips. The next voter then starts its own
/// election, because its Raft log may be longer.
const ELECTION_TIME: Duration = Duration::from_millis(200);
/// How long the controller plans nothing after its node has begun to hand over the leadership.
const HAND_OVER_TIME: Duration = Duration::from_millis(500);
/// The pause between two attempts to hand over.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(2);

/// The progress of this node in replacing the leader of the metadata plane.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    /// The leader that has failed, and when this node noticed it.
    failed: Option<(NodeId, Instant)>,
    /// The leader against which this node has started an election. The node starts no further election against it until
    /// that leader has responded again.
    deposed: Option<NodeId>,
    handed_over_at: Option<Instant>,
}

impl Elections {
    /// Starts an election if the metadata `leader` has failed and this node is next in line. If this node is the
    /// leader, hands over when another voter is better connected. Returns when to call again if no event occurs.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        server: &MetadataServer,
        leader: Option<NodeId>,
        monitor: &Monitor,
    ) -> Option<Instant> {
        let health = monitor.health();
        let answers = |node: &NodeId| health.get(node).is_some_and(|health| health.answers());
        self.deposed.take_if(|node| answers(node));
        let failed = self.failed.take();
        let leader = leader?;
        if leader == monitor.own() {
            self.hand_over(now, server, monitor);
            return None;
        }
        let is_dead = health.get(&leader).is_some_and(|health| health.is_dead());
        if !(is_dead || monitor.is_refused_by(leader)) || self.deposed == Some(leader) {
            return None;
        }
        let voters = server.status().voters;
        let answering: Vec<NodeId> = voters.iter().copied().filter(answers).collect();
        // This node reaches no majority, so it cannot win. Its election would only depose the leader once this node is
        // connected again.
        if 2 * answering.len() <= voters.len() {
            return None;
        }
        let since = failed.filter(|(node, _)| *node == leader).map_or(now, |(_, since)| since);
        self.failed = Some((leader, since));
        let earlier = answering.iter().position(|node| *node == monitor.own())?;
        let election = ELECTION_TIME + monitor.longest_round_trip() * 2;
        // A leader whose port refuses connections has ended. A silent one may only be as overloaded as this node.
        let patience = if monitor.is_refused_by(leader) { Duration::ZERO } else { server.patience() };
        let turn = since + patience + election * u32::try_from(earlier).ok()?;
        if now < turn {
            return Some(turn);
        }
        tracing::info!(%leader, "the metadata leader has failed; starting an election");
        self.deposed = Some(leader);
        let server = server.clone();
        tokio::spawn(async move { server.trigger_election().await });
        None
    }

    /// Returns the time until which this node waits for its successor, or `None` if it has not just begun to hand over.
    pub(crate) fn hands_over_until(&self, now: Instant) -> Option<Instant> {
        let until = self.handed_over_at? + HAND_OVER_TIME;
        (now < until).then_some(until)
    }

    /// Transfers the leadership to the responding voter with the fewest broken links, if that voter has fewer than this
    /// node. This matters because a node needs a connection to the metadata leader for each takeover.
    fn hand_over(&mut self, now: Instant, server: &MetadataServer, monitor: &Monitor) {
        // The connections of overloaded nodes time out again and again, and those of a successor would too. So a link
        // counts only after it has been broken for as long as this server is patient.
        let patience = server.patience();
        let own = monitor.broken_links_of(monitor.own(), patience, now);
        if own == 0 || self.handed_over_at.is_some_and(|at| now < at + HAND_OVER_INTERVAL) {
            return;
        }
        let health = monitor.health();
        let voters = server.status().voters.into_iter();
        let voters = voters.filter(|node| health.get(node).is_some_and(|health| health.answers()));
        let best = voters.map(|node| (monitor.broken_links_of(node, Duration::ZERO, now), node)).min();
        if let Some((_, successor)) = best.filter(|(broken, _)| *broken < own) {
            tracing::info!(%successor, "another metadata server reaches more nodes; handing over");
            self.handed_over_at = Some(now);
            let server = server.clone();
            tokio::spawn(async move { server.transfer_leadership(successor).await });
        }
    }
}
