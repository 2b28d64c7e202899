//! Updates raft's membership according to the `nodes` document. New servers replicate first and
//! vote later; removed servers lose their vote first. [`VoterSelection`] says which servers should vote.
//! Runs on the leader. Start at [`next_change`].
//!
//! Raft uses a new set of voters as soon as it is in the log, and undoing that needs a majority of the
//! new set. The leader therefore proposes only sets whose majority answers.
//!
//! Raft lets a leader continue without a vote, and stopping it would then force an election. A leader that is about to
//! lose its vote therefore hands over first, and its successor makes the change ([`successors`]).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_probe::flaw::{self, Flaw};
use abide_types::{NodeId, Role};
use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, EmptyNode};

use super::core::{Core, Raft};
use super::types::to_node;
use crate::documents::{NodeState, Nodes, PartitionTable};
use crate::voters::VoterSelection;

/// The maximum number of log entries that a learner may lack when it becomes a voter. A voter that is further behind
/// could delay commits.
const LAG_MAX: u64 = 64;
/// Delay before a failed change is retried.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The current membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Members {
    pub(crate) leader: u64,
    /// One set, or two while a change is in progress.
    pub(crate) voter_sets: Vec<BTreeSet<u64>>,
    pub(crate) learners: BTreeSet<u64>,
    /// Learners that answer and have nearly all log entries.
    pub(crate) caught_up: BTreeSet<u64>,
    /// The leader, and the voters and learners that have answered it recently.
    pub(crate) answering: BTreeSet<u64>,
    /// The draining nodes that still have replicas of partitions.
    pub(crate) with_replicas: BTreeSet<u64>,
}

/// A change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    AddLearner(u64),
    SetVoters(BTreeSet<u64>),
    RemoveLearner(u64),
}

/// Returns the next required change, if any.
pub(crate) fn next_change(nodes: &Nodes, members: &Members, voters_max: usize) -> Option<Change> {
    let [voters] = members.voter_sets.as_slice() else {
        // The previous leader failed during a change: complete it.
        return members.voter_sets.last().cloned().map(Change::SetVoters);
    };
    let in_state = |state: NodeState| -> BTreeSet<u64> {
        nodes
            .with_role(Role::MetadataServer)
            .filter(|(_, entry)| entry.state == state)
            .map(|(node, _)| u64::from(node.0))
            .collect()
    };
    let active = in_state(NodeState::Active);
    let draining = in_state(NodeState::Draining);

    if let Some(new) = active.iter().find(|node| !voters.contains(node) && !members.learners.contains(node)) {
        return Some(Change::AddLearner(*new));
    }

    let ids = |servers: &BTreeSet<u64>| servers.iter().copied().map(to_node).collect();
    let selection = VoterSelection {
        nodes,
        caught_up: &ids(&members.caught_up),
        still_serving: &ids(&(&members.with_replicas & &members.answering)),
        leader: to_node(members.leader),
        voters_max,
    };
    let wanted = selection.next(&ids(voters)).into_iter();
    let mut next: BTreeSet<u64> = wanted.map(|node| u64::from(node.0)).collect();
    // A server that should leave keeps its vote while the majority depends on it.
    for leaving in &(voters - &next) & &members.answering {
        if !has_majority(&next, &members.answering) {
            next.insert(leaving);
        }
    }
    if next != *voters && has_majority(&next, &members.answering) {
        return Some(Change::SetVoters(next));
    }

    members
        .learners
        .iter()
        .find(|node| !active.contains(node) && !draining.contains(node))
        .map(|node| Change::RemoveLearner(*node))
}

/// Returns the servers to which the leader can hand over, if it has no vote after `change`. They vote both before and
/// after the change. If no server qualifies, the leader makes the change itself, and hands over afterwards.
fn successors(members: &Members, change: Option<&Change>) -> BTreeSet<u64> {
    let [voters] = members.voter_sets.as_slice() else {
        return BTreeSet::new();
    };
    let staying = match change {
        Some(Change::SetVoters(next)) => voters & next,
        _ => voters.clone(),
    };
    if staying.contains(&members.leader) { BTreeSet::new() } else { &staying & &members.answering }
}

/// Whether more than half of `voters` are among `answering`.
fn has_majority(voters: &BTreeSet<u64>, answering: &BTreeSet<u64>) -> bool {
    voters.len() / 2 < voters.intersection(answering).count() || flaw::is_planted(Flaw::VotersWithoutMajority)
}

/// Updates the membership while this server is the leader. Ends with raft.
pub(crate) async fn manage(core: Arc<Core>, raft: Raft) {
    let mut applied = core.shared.applied();
    let mut server = raft.server_metrics();
    let mut data = raft.data_metrics();
    // A failed handover costs an election, which this server can win again while it has a vote. The change then goes
    // first.
    let mut has_handover_failed = false;
    loop {
        applied.borrow_and_update();
        let leads = core.is_leader() && has_applied_own_entry(&core, &raft);
        let mut waits_for_answers = false;
        if leads {
            let lock = core.membership_lock.lock().await;
            let members = members(&core, &raft);
            let mut voters = members.voter_sets.iter().flatten();
            waits_for_answers = members.learners.len() > members.caught_up.len()
                || voters.any(|voter| !members.answering.contains(voter));
            let nodes = core.nodes();
            let change = next_change(&nodes, &members, core.options.voters_max);
            let successors = successors(&members, change.as_ref());
            let changes_first = has_handover_failed && change.is_some();
            let outcome = if !successors.is_empty() && !changes_first {
                has_handover_failed = !hand_over(&core, &raft, &successors).await;
                Some(!has_handover_failed)
            } else if let Some(change) = change {
                tracing::info!(?change, "changing the membership of the metadata servers");
                has_handover_failed = false;
                Some(make(&core, &raft, change).await)
            } else {
                None
            };
            drop(lock);
            if let Some(is_made) = outcome {
                if is_made {
                    continue;
                }
                tokio::select! {
                    () = abide_clock::sleep(RETRY_AFTER) => continue,
                    ended = server.changed() => if ended.is_err() { return },
                }
                continue;
            }
        }
        tokio::select! {
            ended = applied.changed() => if ended.is_err() { return },
            ended = server.changed() => if ended.is_err() { return },
            ended = data.changed(), if waits_for_answers => if ended.is_err() { return },
        }
    }
}

/// Whether an entry of the current leader is applied. Openraft rejects changes of the membership until one is committed.
fn has_applied_own_entry(core: &Core, raft: &Raft) -> bool {
    let leader = raft.server_metrics().borrow_watched().vote.leader_id;
    let applied = core.shared.read(|state| state.applied);
    applied.is_some_and(|entry| entry.leader_id == leader)
}

/// Removes a server from Raft's membership, so that it is added again as a new learner. Returns `false` if the removal
/// did not complete and must be retried.
pub(super) async fn expel(core: &Core, node: NodeId) -> bool {
    let Some(raft) = core.raft() else {
        return false;
    };
    let _lock = core.membership_lock.lock().await;
    let node = u64::from(node.0);
    let members = members(core, &raft);
    let [voters] = members.voter_sets.as_slice() else {
        return false;
    };
    let others = Change::SetVoters(voters - &BTreeSet::from([node]));
    (!voters.contains(&node) || make(core, &raft, others).await) && make(core, &raft, Change::RemoveLearner(node)).await
}

/// The membership known to the leader.
fn members(core: &Core, raft: &Raft) -> Members {
    let server = raft.server_metrics().borrow_watched().clone();
    let membership = server.membership_config.membership();
    let learners: BTreeSet<u64> = membership.non_write_voter_ids().collect();
    let data = raft.data_metrics().borrow_watched().clone();
    let last = data.last_log.map_or(0, |id| id.index);
    let matched = |node: &u64| -> Option<u64> {
        let matched = data.replication.as_ref()?.get(node)?.as_ref()?;
        Some(matched.index)
    };
    let now = abide_clock::now();
    let timeout = core.options.election_timeout_max;
    let answering = answering(raft, |at| now < at + timeout);
    Members {
        leader: server.id,
        voter_sets: membership.get_joint_config().clone(),
        // A learner must also answer. The log grows slowly, so a dead learner can have nearly all entries for a long
        // time.
        caught_up: learners
            .intersection(&answering)
            .filter(|node| matched(node).is_some_and(|matched| matched + LAG_MAX >= last))
            .copied()
            .collect(),
        learners,
        answering,
        with_replicas: draining_with_replicas(core),
    }
}

/// Returns the draining nodes that still are voters of a partition. The partition table is parsed only during a drain,
/// because it is large and changes often.
fn draining_with_replicas(core: &Core) -> BTreeSet<u64> {
    let nodes = core.nodes();
    let draining = nodes.members().filter(|(_, entry)| entry.state == NodeState::Draining);
    let mut draining: Vec<NodeId> = draining.map(|(node, _)| node).collect();
    if !draining.is_empty() {
        let table: PartitionTable = core.document().unwrap_or_default();
        draining.retain(|node| table.partitions.values().any(|entry| entry.replicas.contains(node)));
    }
    draining.into_iter().map(|node| node.0.into()).collect()
}

/// Returns this leader and the servers that have acknowledged a recent message. `is_recent` is called with the time at
/// which the last acknowledged message was sent.
fn answering(raft: &Raft, is_recent: impl Fn(Instant) -> bool) -> BTreeSet<u64> {
    let own = raft.server_metrics().borrow_watched().id;
    let heard = raft.data_metrics().borrow_watched().heartbeat.clone();
    let others = heard
        .into_iter()
        .flatten()
        .filter(|(_, at)| at.is_some_and(|at| is_recent(at.into_inner().0)))
        .map(|(node, _)| node);
    others.chain([own]).collect()
}

/// Waits until a majority of `voters` has acknowledged a message that was sent after this call began. Returns `false`
/// if that takes longer than an election timeout. [`Members::answering`] is not enough, because it still includes a
/// server that failed a moment ago.
async fn confirm_majority(core: &Core, raft: &Raft, voters: &BTreeSet<u64>) -> bool {
    let since = abide_clock::now();
    let mut data = raft.data_metrics();
    let confirmed = async {
        while !has_majority(voters, &answering(raft, |at| since <= at)) {
            if data.changed().await.is_err() {
                return false;
            }
        }
        true
    };
    let confirmed = abide_clock::timeout(core.options.election_timeout_max, confirmed);
    confirmed.await.unwrap_or(false)
}

/// Hands over to one of `successors` that still answers. Returns whether another server leads as a result.
async fn hand_over(core: &Core, raft: &Raft, successors: &BTreeSet<u64>) -> bool {
    let since = abide_clock::now();
    if !confirm_majority(core, raft, successors).await {
        return false;
    }
    let confirmed = successors & &answering(raft, |at| since <= at);
    core.hand_over(raft, &confirmed).await
}

async fn make(core: &Core, raft: &Raft, change: Change) -> bool {
    if let Change::SetVoters(voters) = &change
        && !confirm_majority(core, raft, voters).await
    {
        tracing::warn!(?change, "too few of the new voters answer; retrying");
        return false;
    }
    let timeout = core.options.request_timeout;
    let made = abide_clock::timeout(timeout, async {
        match change.clone() {
            Change::AddLearner(node) => raft.add_learner(node, EmptyNode {}, false).await,
            Change::SetVoters(voters) => raft.change_membership(ChangeMembers::ReplaceAllVoters(voters), true).await,
            Change::RemoveLearner(node) => {
                let nodes = BTreeSet::from([node]);
                raft.change_membership(ChangeMembers::RemoveNodes(nodes), false).await
            }
        }
    })
    .await;
    match made {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => {
            tracing::warn!(?change, %error, "cannot change the membership; retrying");
            false
        }
        Err(_) => {
            tracing::warn!(?change, "no quorum for the membership change; retrying");
            false
        }
    }
}

/// The voters in all current voter sets.
pub(crate) fn voters(raft: &Raft) -> BTreeSet<NodeId> {
    let stored = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
    stored.voter_ids().map(to_node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::{NodeEntry, Supports};
    use abide_types::Generation;

    /// `states`: one letter per node, starting at 1: `a`ctive, `m`ute, `d`raining, `r`emoved, `-`
    /// without the role.
    fn nodes(states: &str) -> Nodes {
        let mut nodes = Nodes::default();
        for (index, letter) in states.chars().enumerate() {
            let entry = NodeEntry {
                name: format!("n{index}"),
                generation: Generation(1),
                address: String::new(),
                ingress_address: None,
                admin_address: None,
                roles: if letter == '-' { vec![Role::Worker] } else { vec![Role::MetadataServer] },
                location: String::new(),
                state: match letter {
                    'd' => NodeState::Draining,
                    'r' => NodeState::Removed,
                    _ => NodeState::Active,
                },
                directory: 0,
                never_votes: letter == 'm',
                is_replaced: false,
                supports: Supports::default(),
            };
            nodes.nodes.insert(NodeId(index as u32 + 1), entry);
        }
        nodes
    }

    fn change(states: &str, voters: &[u64], learners: &[u64], caught_up: &[u64]) -> Option<Change> {
        let members = Members {
            leader: 1,
            voter_sets: vec![voters.iter().copied().collect()],
            learners: learners.iter().copied().collect(),
            caught_up: caught_up.iter().copied().collect(),
            answering: voters.iter().chain(learners).copied().collect(),
            ..Members::default()
        };
        next_change(&nodes(states), &members, 5)
    }

    /// The change of five voters and any further learners while the servers `down` do not answer.
    fn change_without(states: &str, down: &[u64]) -> Option<Change> {
        let all = 1..=states.len() as u64;
        let answering: BTreeSet<u64> = all.clone().filter(|node| !down.contains(node)).collect();
        let learners: BTreeSet<u64> = all.skip(5).collect();
        let members = Members {
            leader: 1,
            voter_sets: vec![(1..=5).collect()],
            caught_up: &learners & &answering,
            learners,
            answering,
            ..Members::default()
        };
        next_change(&nodes(states), &members, 5)
    }

    /// The sorted locations of the voters after nodes at `locations` have joined one after the other. The first one
    /// leads.
    fn voters_at(locations: &str) -> String {
        let locations: Vec<&str> = locations.split(' ').collect();
        let mut voters = BTreeSet::from([1]);
        for count in 1..=locations.len() {
            let mut nodes = nodes(&"a".repeat(count));
            for (entry, location) in nodes.nodes.values_mut().zip(&locations) {
                entry.location = (*location).to_owned();
            }
            for round in 0.. {
                let learners = &(1..=count as u64).collect::<BTreeSet<_>>() - &voters;
                let members = Members {
                    leader: 1,
                    voter_sets: vec![voters.clone()],
                    caught_up: learners.clone(),
                    answering: &voters | &learners,
                    learners,
                    ..Members::default()
                };
                match next_change(&nodes, &members, 5) {
                    Some(Change::SetVoters(next)) if next.contains(&1) && round < 5 => voters = next,
                    None => break,
                    other => panic!("{other:?} after {voters:?}"),
                }
            }
        }
        let mut found: Vec<&str> = voters.iter().map(|node| locations[*node as usize - 1]).collect();
        found.sort_unstable();
        found.join(" ")
    }

    fn voters(voters: &[u64]) -> Option<Change> {
        Some(Change::SetVoters(voters.iter().copied().collect()))
    }

    #[test]
    fn new_servers_start_as_learners() {
        assert_eq!(change("aa", &[1], &[], &[]), Some(Change::AddLearner(2)));
        assert_eq!(change("a-", &[1], &[], &[]), None);
    }

    #[test]
    fn learners_that_caught_up_vote_in_odd_numbers() {
        assert_eq!(change("aa", &[1], &[2], &[2]), None);
        assert_eq!(change("aaa", &[1], &[2, 3], &[2]), None);
        assert_eq!(change("aaa", &[1], &[2, 3], &[2, 3]), voters(&[1, 2, 3]));
        assert_eq!(change("aaaa", &[1, 2, 3], &[4], &[4]), None);
        assert_eq!(change("aaaaaaa", &[1, 2, 3], &[4, 5, 6, 7], &[4, 5, 6, 7]), voters(&[1, 2, 3, 4, 5]));
    }

    #[test]
    fn no_zone_keeps_a_majority_in_any_order_of_joining() {
        for order in 0..3_usize.pow(7) {
            let zone = |digit: u32| ["eu.a", "eu.b", "eu.c"][order / 3_usize.pow(digit) % 3];
            let mut zones: Vec<&str> = (0..7).map(zone).collect();
            zones.extend(["eu.a", "eu.a", "eu.b", "eu.b", "eu.c"]);
            let voters = voters_at(&zones.join(" "));
            let mut counts = ["eu.a", "eu.b", "eu.c"].map(|zone| voters.matches(zone).count());
            counts.sort_unstable();
            assert_eq!(counts, [1, 2, 2], "{zones:?}");
        }
        assert_eq!(voters_at("eu.a eu.a eu.b eu.c"), "eu.a eu.b eu.c");
    }

    #[test]
    fn regions_come_before_zones() {
        let voters = voters_at("eu.a eu.b eu.c eu.d eu.e us.a us.a us.a ap.a");
        let counts = ["ap.", "eu.", "us."].map(|region| voters.matches(region).count());
        assert_eq!(counts, [1, 2, 2]);
    }

    #[test]
    fn a_draining_server_becomes_a_learner() {
        assert_eq!(change("daaa", &[1, 2, 3], &[4], &[4]), voters(&[2, 3, 4]));
        assert_eq!(change("daa", &[1, 2, 3], &[], &[]), voters(&[2, 3]));
        assert_eq!(change("daa", &[2, 3], &[1], &[1]), None);
        assert_eq!(change("d", &[1], &[], &[]), None);
    }

    #[test]
    fn a_server_that_must_not_vote_is_a_learner() {
        assert_eq!(change("maaa", &[1, 2, 3], &[4], &[4]), voters(&[2, 3, 4]));
        assert_eq!(change("ma", &[2], &[], &[]), Some(Change::AddLearner(1)));
        assert_eq!(change("maa", &[2, 3], &[1], &[1]), None);
        assert_eq!(change("m", &[1], &[], &[]), None);
    }

    #[test]
    fn a_removed_server_loses_its_vote_then_its_membership() {
        assert_eq!(change("raa", &[1, 2, 3], &[], &[]), voters(&[2, 3]));
        assert_eq!(change("raa", &[2, 3], &[1], &[]), Some(Change::RemoveLearner(1)));
        assert_eq!(change("r", &[1], &[], &[]), None);
        // A server without the role is removed, too.
        assert_eq!(change("-aa", &[2, 3], &[1], &[1]), Some(Change::RemoveLearner(1)));
    }

    #[test]
    fn a_server_keeps_its_vote_while_the_majority_depends_on_it() {
        assert_eq!(change_without("aadaa", &[5]), voters(&[1, 2, 4, 5]));
        assert_eq!(change_without("aadaa", &[4, 5]), None);
        assert_eq!(change_without("aamaa", &[4, 5]), None);
        assert_eq!(change_without("addaa", &[4, 5]), None);
        // Only as many stay as the majority needs.
        assert_eq!(change_without("addda", &[5]), voters(&[1, 2, 5]));
        // A successor or the removal of a dead server ends the wait.
        assert_eq!(change_without("aadaaa", &[4, 5]), voters(&[1, 2, 4, 5, 6]));
        assert_eq!(change_without("aadar", &[4, 5]), voters(&[1, 2, 4]));
    }

    #[test]
    fn two_remaining_voters_keep_their_votes() {
        assert_eq!(change("raa", &[2, 3], &[], &[]), None);
        assert_eq!(change("raaa", &[2, 3], &[4], &[4]), voters(&[2, 3, 4]));
    }

    #[test]
    fn a_draining_server_keeps_its_vote_until_its_replicas_have_moved_or_it_fails() {
        let change = |with_replicas: &[u64], answering: &[u64]| {
            let members = Members {
                leader: 1,
                voter_sets: vec![BTreeSet::from([1, 2, 3])],
                learners: BTreeSet::from([4]),
                caught_up: BTreeSet::from([4]),
                answering: answering.iter().copied().collect(),
                with_replicas: with_replicas.iter().copied().collect(),
            };
            next_change(&nodes("aada"), &members, 5)
        };
        assert_eq!(change(&[3], &[1, 2, 3, 4]), None);
        assert_eq!(change(&[], &[1, 2, 3, 4]), voters(&[1, 2, 4]));
        assert_eq!(change(&[3], &[1, 2, 4]), voters(&[1, 2, 4]));
    }

    #[test]
    fn a_leader_hands_over_before_it_loses_its_vote_or_else_afterwards() {
        let successors = |states: &str, voters: &[u64], down: &[u64]| {
            let all: BTreeSet<u64> = (1..=states.len() as u64).collect();
            let voters: BTreeSet<u64> = voters.iter().copied().collect();
            let members = Members {
                leader: 1,
                learners: &all - &voters,
                caught_up: &all - &voters,
                answering: all.into_iter().filter(|node| !down.contains(node)).collect(),
                voter_sets: vec![voters],
                ..Members::default()
            };
            let change = next_change(&nodes(states), &members, 5);
            Vec::from_iter(successors(&members, change.as_ref()))
        };
        for states in ["daaa", "maaa", "raaa", "-aaa"] {
            assert_eq!(successors(states, &[1, 2, 3], &[]), [2, 3], "{states}");
        }
        assert_eq!(successors("ddaaa", &[1, 2, 3], &[]), [3], "the second server leaves too");
        assert_eq!(successors("daaa", &[1, 2, 3], &[2]), [3]);
        assert!(successors("adaa", &[1, 2, 3], &[]).is_empty());
        assert!(successors("daa", &[1, 2, 3], &[2]).is_empty(), "the majority needs the leader's vote");
        assert!(successors("da", &[1], &[]).is_empty(), "the successor needs a vote first");
        assert_eq!(successors("da", &[2], &[]), [2]);
    }

    #[test]
    fn an_interrupted_change_is_completed() {
        let members = Members {
            leader: 1,
            voter_sets: vec![BTreeSet::from([1]), BTreeSet::from([1, 2, 3])],
            answering: BTreeSet::from([1, 2, 3]),
            ..Members::default()
        };
        assert_eq!(next_change(&Nodes::default(), &members, 5), voters(&[1, 2, 3]));
    }
}
