//! Detects failed nodes from the state of their connections. The caller passes in that state and the time. Start at
//! [`Detector::assess`].
//!
//! A process that was suspended or starved of CPU finds that all other nodes have been silent, although they were fine.
//! Elapsed time alone therefore does not make a node dead. The detector must also have checked several times without
//! finding new data. Each check, called a *look*, counts for a limited time, however late it is.
//!
//! For example, with a failure timeout of 1 second, the looks begin after 500 ms of silence. Each look counts for at
//! most 100 ms, and the node is silent when they add up to another 500 ms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::Instant;
use abide_types::{Generation, NodeId};

use crate::cluster::Health;

/// Timeouts of failure detection.
#[derive(Debug, Clone, Copy)]
pub struct LivenessOptions {
    /// How long a node may be silent before it counts as dead. A lower value detects stalled nodes earlier, but may
    /// treat slow nodes as dead.
    pub failure_timeout: Duration,
    /// How long a node must be reachable before it receives additional partitions. Longer for nodes
    /// that have failed repeatedly.
    pub stable_after: Duration,
    /// How long after the start of this process other nodes are assumed to be starting as well. During this time, a
    /// node that has never connected is not dead merely because its port refuses connections.
    pub boot_grace: Duration,
    /// How long a dead node may return before its replicas are replaced.
    pub replace_after: Duration,
    /// A node without failures for this time is no longer treated as unreliable.
    pub reliable_after: Duration,
}

/// The state of the connection to one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contact {
    /// The generation of the node.
    pub generation: Generation,
    /// Whether there is a connection.
    pub connected: bool,
    /// Whether the node's port refuses connections, which usually means that its process has ended.
    pub refused: bool,
    /// When the node last sent any data.
    pub last_heard: Option<Instant>,
    /// The nodes that have recently reported that they receive data from the node. They are its *witnesses*.
    pub heard_by: BTreeSet<NodeId>,
}

/// Tracks how long each node has been in its current state.
#[derive(Debug)]
pub struct Detector {
    options: LivenessOptions,
    born: Instant,
    /// Earlier time does not count toward the replacement of a dead node.
    delays_from: Instant,
    nodes: BTreeMap<NodeId, Track>,
}

#[derive(Debug, Clone, Copy)]
struct Track {
    generation: Generation,
    /// Whether the node has responded in its current generation.
    met: bool,
    last_heard: Instant,
    /// When the detector last checked whether the node had sent data.
    looked_at: Instant,
    /// The time for which the looks since the node's last data count. `None` until the first of these looks.
    unheard: Option<Duration>,
    answers_since: Option<Instant>,
    refused_since: Option<Instant>,
    /// When the node failed, and in which generation; `None` while it is not dead. The generation is `None` if the node
    /// had not responded yet, for example because it was slow to start.
    dead: Option<(Instant, Option<Generation>)>,
    /// The number of failures since the node was last reliable.
    failures: u32,
    /// Whether the node returned from one of these failures without a restart, as after a stall or a network failure.
    stalled: bool,
}

/// The looks begin when a node has been silent for the failure timeout divided by this number.
const LOOK_AFTER: u32 = 2;
/// The number of looks per failure timeout.
const LOOKS: u32 = 10;
/// The factor by which the probation of a node that stalled is longer than that of a node that was restarted.
const STALL_PENALTY: u32 = 10;
/// The maximum number of times that repeated failures double the probation of a node.
const DOUBLINGS_MAX: u32 = 8;

/// What the detector concludes about a node from the latest look. Only `HeardByOthers` depends on the reports of other
/// nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Answers,
    /// Not connected, or silent for a short time.
    Unsure,
    /// Silent, but other nodes hear from it: only the connection to this node is broken.
    HeardByOthers,
    /// Silent. Other nodes may still hear from it.
    Silent,
    /// Its process has ended.
    Ended,
}

impl Detector {
    /// Creates a detector without known nodes.
    pub fn new(options: LivenessOptions, now: Instant) -> Self {
        Self { options, born: now, delays_from: now, nodes: BTreeMap::new() }
    }

    /// Gives each dead node the whole replacement delay again, because the cluster has had an outage until now.
    pub fn restart_delays(&mut self, now: Instant) {
        self.delays_from = now;
    }

    /// Returns the health of all nodes in `contacts`, and when to check again without an event.
    pub fn assess(
        &mut self,
        now: Instant,
        contacts: &BTreeMap<NodeId, Contact>,
    ) -> (BTreeMap<NodeId, Health>, Option<Instant>) {
        self.nodes.retain(|node, _| contacts.contains_key(node));
        let mut next: Option<Instant> = None;
        let mut verdicts = BTreeMap::new();
        for (node, contact) in contacts {
            let (verdict, again) = self.look(now, *node, contact);
            // The nodes of one outage return one after the other, and the first must not cause the replacement of the rest.
            if verdict == Verdict::Answers && self.is_lost(*node, now) {
                self.restart_delays(now);
            }
            verdicts.insert(*node, verdict);
            next = [next, again].into_iter().flatten().min();
        }
        let mut health = BTreeMap::new();
        let common = self.common_failures();
        for (node, contact) in contacts {
            let mut verdict = verdicts[node];
            let answers = |witness| verdicts.get(witness) == Some(&Verdict::Answers);
            let is_heard = contact.heard_by.iter().any(answers);
            let is_disproved = match verdict {
                Verdict::Silent => is_heard,
                Verdict::Ended => is_heard && self.has_long_refused(*node, now),
                _ => false,
            };
            if is_disproved {
                verdict = Verdict::HeardByOthers;
            }
            let (state, again) = self.judge(now, *node, verdict, common);
            health.insert(*node, state);
            next = [next, again].into_iter().flatten().min();
        }
        (health, next)
    }

    fn is_lost(&self, node: NodeId, now: Instant) -> bool {
        let dead = self.nodes.get(&node).and_then(|track| track.dead);
        dead.is_some_and(|(since, _)| self.lost_at(since) <= now)
    }

    /// When the replicas of a node that has been dead `since` may be replaced.
    fn lost_at(&self, since: Instant) -> Instant {
        since.max(self.delays_from) + self.options.replace_after
    }

    /// Returns the median number of failures of all nodes.
    ///
    /// Failures that most nodes share have a common cause, such as overloaded cores, and do not justify preferring one
    /// node. A detector never sees its own node fail, so that node would otherwise receive all leaders.
    fn common_failures(&self) -> u32 {
        let mut failures: Vec<u32> = self.nodes.values().map(|track| track.failures).collect();
        failures.sort_unstable();
        let median = failures.len().saturating_sub(1) / 2;
        failures.get(median).copied().unwrap_or_default()
    }

    /// Whether `node` has refused connections for two failure timeouts. If its process had ended, its witnesses would
    /// have reported that by now. If they still hear from it, the cause is something else, such as a firewall.
    fn has_long_refused(&self, node: NodeId, now: Instant) -> bool {
        let since = self.nodes.get(&node).and_then(|track| track.refused_since);
        since.is_some_and(|since| since + self.options.failure_timeout * 2 <= now)
    }

    /// Checks whether `node` has sent data since the last look. Returns the verdict, and when to look again.
    fn look(&mut self, now: Instant, node: NodeId, contact: &Contact) -> (Verdict, Option<Instant>) {
        let timeout = self.options.failure_timeout;
        let last_heard = contact.last_heard.unwrap_or(self.born);
        let known = self.nodes.get(&node).copied();
        let mut track = known.unwrap_or(Track {
            generation: contact.generation,
            met: false,
            last_heard,
            looked_at: now,
            unheard: None,
            answers_since: None,
            refused_since: None,
            dead: None,
            failures: 0,
            stalled: false,
        });
        if track.generation != contact.generation {
            track.generation = contact.generation;
            track.met = false;
            track.answers_since = None;
        }
        if track.last_heard < last_heard {
            track.last_heard = last_heard;
            track.unheard = None;
        }
        let look_at = last_heard + timeout / LOOK_AFTER;
        if look_at <= now {
            let looked = now.duration_since(track.looked_at).min(timeout / LOOKS);
            track.unheard = Some(track.unheard.map_or(Duration::ZERO, |since| since + looked));
        }
        track.looked_at = now;
        let silent = track.unheard.is_some_and(|unheard| timeout - timeout / LOOK_AFTER <= unheard);
        track.met |= contact.connected && !silent;
        let refuses = contact.refused && !contact.connected;
        track.refused_since = refuses.then(|| track.refused_since.unwrap_or(now));
        self.nodes.insert(node, track);
        if refuses {
            let ended_at = self.born + self.options.boot_grace;
            return if track.met || ended_at <= now {
                (Verdict::Ended, None)
            } else {
                (Verdict::Unsure, Some(ended_at))
            };
        }
        let soon = now + timeout / LOOKS;
        match (silent, contact.connected) {
            // No event signals that a stalled node responds again, so keep looking while it is connected.
            (true, connected) => (Verdict::Silent, connected.then_some(soon)),
            (false, true) => (Verdict::Answers, Some(look_at.max(soon))),
            (false, false) => (Verdict::Unsure, Some(look_at.max(soon))),
        }
    }

    /// Derives the health of `node` from the verdict and from how long the verdict has held. Also returns when the
    /// health will change if the verdict stays the same.
    fn judge(
        &mut self,
        now: Instant,
        node: NodeId,
        verdict: Verdict,
        common_failures: u32,
    ) -> (Health, Option<Instant>) {
        let options = self.options;
        let Some(track) = self.nodes.get_mut(&node) else {
            return (Health::Suspect, None);
        };
        match verdict {
            Verdict::Answers => {
                if let Some((_, generation)) = track.dead.take() {
                    track.stalled |= generation == Some(track.generation);
                }
                let since = *track.answers_since.get_or_insert(now);
                if since + options.reliable_after <= now {
                    track.failures = 0;
                    track.stalled = false;
                }
                let stable_at = since + track.probation(&options, common_failures);
                if stable_at <= now { (Health::Stable, None) } else { (Health::Alive, Some(stable_at)) }
            }
            Verdict::Unsure => {
                track.answers_since = None;
                (Health::Suspect, None)
            }
            Verdict::HeardByOthers => {
                track.answers_since = None;
                track.dead = None;
                (Health::Suspect, None)
            }
            Verdict::Silent | Verdict::Ended => {
                track.answers_since = None;
                if track.dead.is_none() && track.met {
                    track.failures += 1;
                }
                let generation = track.met.then_some(track.generation);
                let (since, _) = *track.dead.get_or_insert((now, generation));
                let lost_at = self.lost_at(since);
                if lost_at <= now { (Health::Lost, None) } else { (Health::Dead, Some(lost_at)) }
            }
        }
    }
}

impl Track {
    /// Returns how long the node must be reachable before it is stable and receives partitions for balance. Otherwise a
    /// node that fails again and again would receive leaders each time and lose them again.
    ///
    /// By default, the probation is 3 seconds after a restart and 30 seconds after a stall. It doubles with each
    /// further failure, up to `reliable_after`.
    fn probation(&self, options: &LivenessOptions, common_failures: u32) -> Duration {
        // In an overloaded cluster, one node can stall twice as often as another by chance. So failures count only as
        // far as they exceed twice the median.
        let failures = self.failures.saturating_sub(2 * common_failures);
        let first =
            if self.stalled && failures > 0 { options.stable_after * STALL_PENALTY } else { options.stable_after };
        let doublings = failures.saturating_sub(1).min(DOUBLINGS_MAX);
        (first * (1 << doublings)).min(options.reliable_after.max(first))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const OPTIONS: LivenessOptions = LivenessOptions {
        failure_timeout: Duration::from_millis(1000),
        stable_after: Duration::from_millis(5000),
        boot_grace: Duration::from_millis(500),
        replace_after: Duration::from_millis(60_000),
        reliable_after: Duration::from_millis(60_000),
    };

    /// One peer, and a clock in milliseconds.
    struct TestPeer {
        start: Instant,
        detector: Detector,
        due: Option<Instant>,
        contact: Contact,
    }

    impl TestPeer {
        fn new() -> Self {
            let start = Instant::now();
            Self {
                start,
                detector: Detector::new(OPTIONS, start),
                due: None,
                contact: Contact {
                    generation: Generation(1),
                    connected: false,
                    refused: false,
                    last_heard: None,
                    heard_by: BTreeSet::new(),
                },
            }
        }

        fn receive(&mut self, at: u64) {
            self.contact.connected = true;
            self.contact.refused = false;
            self.contact.last_heard = Some(self.start + Duration::from_millis(at));
        }

        /// The health at `at`, checked as often as the detector requests.
        fn health(&mut self, at: u64) -> Health {
            let end = self.start + Duration::from_millis(at);
            while let Some(due) = self.due.filter(|due| *due < end) {
                self.health_after_stall(due);
            }
            self.health_after_stall(end)
        }

        /// The health at `at`, without the checks before.
        fn health_after_stall(&mut self, at: Instant) -> Health {
            // A witness that always answers.
            let witness = Contact { connected: true, last_heard: Some(at), ..self.contact.clone() };
            let contacts = BTreeMap::from([(NodeId(2), self.contact.clone()), (NodeId(3), witness)]);
            let (health, due) = self.detector.assess(at, &contacts);
            self.due = due;
            health[&NodeId(2)]
        }

        fn at(&self, at: u64) -> Instant {
            self.start + Duration::from_millis(at)
        }
    }

    #[test]
    fn a_reachable_node_becomes_stable() {
        let mut peer = TestPeer::new();
        assert_eq!(peer.health(0), Health::Suspect);
        peer.receive(10);
        assert_eq!(peer.health(20), Health::Alive);
        for at in (100..=5000).step_by(100) {
            peer.receive(at);
            assert_eq!(peer.health(at), Health::Alive);
        }
        assert_eq!(peer.health(5020), Health::Stable);
    }

    #[test]
    fn a_refused_connection_means_dead_and_a_lost_one_suspect() {
        let mut peer = TestPeer::new();
        peer.receive(10);
        peer.health(10);
        peer.contact.connected = false;
        assert_eq!(peer.health(20), Health::Suspect);
        peer.contact.refused = true;
        assert_eq!(peer.health(21), Health::Dead);
    }

    #[test]
    fn a_silent_node_is_dead_until_it_responds() {
        let mut peer = TestPeer::new();
        peer.receive(10);
        assert_eq!(peer.health(10), Health::Alive);
        assert_eq!(peer.health(1009), Health::Alive);
        assert_eq!(peer.health(1010), Health::Dead);
        peer.receive(2000);
        assert_eq!(peer.health(2001), Health::Alive);
    }

    #[test]
    fn a_node_that_others_hear_from_is_not_dead() {
        let mut peer = TestPeer::new();
        peer.receive(10);
        assert_eq!(peer.health(10), Health::Alive);
        peer.contact.heard_by.insert(NodeId(3));
        assert_eq!(peer.health(5000), Health::Suspect);
        peer.contact.heard_by.clear();
        assert_eq!(peer.health(5001), Health::Dead);
        // The reports of a silent node do not count.
        peer.contact.heard_by.insert(NodeId(2));
        assert_eq!(peer.health(5002), Health::Dead);
    }

    #[test]
    fn a_node_that_refuses_only_this_one_is_not_dead_for_long() {
        let mut peer = TestPeer::new();
        peer.receive(10);
        peer.health(10);
        peer.contact.heard_by.insert(NodeId(3));
        peer.contact.connected = false;
        peer.contact.refused = true;
        assert_eq!(peer.health(20), Health::Dead);
        assert_eq!(peer.health(2020), Health::Suspect);
    }

    #[test]
    fn an_unknown_node_has_time_to_start() {
        let mut peer = TestPeer::new();
        peer.contact.refused = true;
        assert_eq!(peer.health(499), Health::Suspect);
        assert_eq!(peer.health(500), Health::Dead);
    }

    #[test]
    fn a_dead_node_is_lost_in_spite_of_failed_restarts() {
        let mut peer = TestPeer::new();
        peer.contact.refused = true;
        assert_eq!(peer.health(500), Health::Dead);
        peer.contact.generation = Generation(2);
        assert_eq!(peer.health(60_499), Health::Dead);
        assert_eq!(peer.health(60_500), Health::Lost);
    }

    #[test]
    fn the_delay_begins_again_after_an_outage() {
        let mut peer = TestPeer::new();
        peer.contact.refused = true;
        assert_eq!(peer.health(500), Health::Dead);
        assert_eq!(peer.health(70_000), Health::Lost);
        peer.detector.restart_delays(peer.at(70_000));
        assert_eq!(peer.health(129_999), Health::Dead);
        assert_eq!(peer.health(130_000), Health::Lost);
    }

    #[test]
    fn a_lost_node_that_returns_gives_the_others_time_to_follow() {
        let mut peer = TestPeer::new();
        peer.contact.refused = true;
        let mut contacts = BTreeMap::from([1, 2].map(|node| (NodeId(node), peer.contact.clone())));
        peer.detector.assess(peer.at(500), &contacts);
        assert_eq!(peer.detector.assess(peer.at(70_000), &contacts).0[&NodeId(1)], Health::Lost);
        peer.receive(70_001);
        contacts.insert(NodeId(2), peer.contact.clone());
        assert_eq!(peer.detector.assess(peer.at(70_001), &contacts).0[&NodeId(1)], Health::Dead);
    }

    #[test]
    fn a_suspended_process_does_not_suspect_its_peers() {
        // Shorter and longer than the failure timeout, and at any time after the last sign of life.
        for last_look in (10..=500).step_by(70) {
            for stall in [600, 1000, 1050, 1300, 20_000] {
                let mut peer = TestPeer::new();
                peer.receive(10);
                peer.health(last_look);
                let woken = peer.at(last_look + stall);
                let health = peer.health_after_stall(woken);
                assert!(health.answers(), "{last_look} {stall}: {health:?}");
                // The peer had no time to respond yet.
                let soon = woken + OPTIONS.failure_timeout / 4;
                let health = peer.health_after_stall(soon);
                assert!(health.answers(), "{last_look} {stall}: {health:?}");
                let later = last_look + stall + 1000;
                assert_eq!(peer.health(later), Health::Dead, "{last_look} {stall}");
            }
        }
    }

    #[test]
    fn a_node_that_is_slow_to_start_has_not_stalled() {
        let mut peer = TestPeer::new();
        peer.health(0);
        assert_eq!(peer.health(3000), Health::Dead);
        for at in (3000..=8000).step_by(100) {
            peer.receive(at);
            assert_eq!(peer.health(at) == Health::Stable, at == 8000);
        }
    }

    /// The nodes that are stable 6 seconds after each of `stalls` has been silent in turn.
    fn stable_after(stalls: &[u32]) -> Vec<u32> {
        let mut peer = TestPeer::new();
        let mut health = BTreeMap::new();
        let mut contacts = BTreeMap::new();
        let turns = [&[0], stalls, &[0, 0, 0]].concat();
        for tenth in 0..turns.len() * 20 {
            let at = 100 * tenth as u64;
            peer.receive(at);
            let speaking = (1..=5).filter(|node| *node != turns[tenth / 20]);
            contacts.extend(speaking.map(|node| (NodeId(node), peer.contact.clone())));
            (health, _) = peer.detector.assess(peer.at(at), &contacts);
        }
        health.retain(|_, health| *health == Health::Stable);
        health.into_keys().map(|node| node.0).collect()
    }

    #[test]
    fn stalls_count_only_against_nodes_that_have_many_more_than_most() {
        assert_eq!(stable_after(&[2, 3, 2]), [1, 4, 5]);
        assert_eq!(stable_after(&[2, 3, 4, 5, 2, 3, 4, 2]), [1, 2, 3, 4, 5]);
        assert_eq!(stable_after(&[2, 3, 4, 5, 2, 4, 2]), [1, 3, 4, 5]);
    }

    #[test]
    fn a_node_that_stalls_again_and_again_must_be_reachable_for_longer() {
        let mut peer = TestPeer::new();
        let mut now = 0;
        let mut waits = Vec::new();
        for _ in 0..3 {
            let returned = now;
            while {
                peer.receive(now);
                peer.health(now) != Health::Stable
            } {
                now += 100;
            }
            waits.push((now - returned) / 1000);
            now += 5000;
            assert_eq!(peer.health(now), Health::Dead);
        }
        assert_eq!(waits, [5, 50, 60]);
    }
}
