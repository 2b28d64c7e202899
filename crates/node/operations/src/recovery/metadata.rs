//! Finds the metadata server from which the cluster can be recovered when most metadata servers are lost.
//!
//! Start at [`survey`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::timeout;
use abide_metadata::host_and_port;
use abide_metadata::{Channel, Holdings, LogPosition, MetadataServer, NodeDescription};
use abide_node_status::joining;
use abide_node_status::node_order::NodeOrder;
use abide_node_status::state::NodeState;
use abide_node_status::survival::Quorum;
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{
    DocumentVersion, LogPosition as Position, MetadataHolding, MetadataSurvey, MovedNode, SurveyMetadata, VoterSet,
    WaitingNode,
};
use abide_types::{NodeId, Relation, Role};

/// Time that a server has to answer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// What a node says about itself.
pub(super) struct Answer {
    pub(super) name: String,
    pub(super) directory: Directory,
    /// Set if it waits at a new address.
    pub(super) moved: Option<MovedNode>,
}

/// What a node has of the metadata.
pub(super) enum Directory {
    /// The node lacks the role `metadata-server`.
    NoServer,
    /// Its server belongs to no cluster.
    Empty(MetadataHolding),
    Metadata(MetadataHolding),
}

/// The ID of a server. `None` if it does not answer, or belongs to no cluster.
pub(super) fn id(server: &MetadataHolding) -> Option<NodeId> {
    (server.node != 0).then_some(NodeId(server.node))
}

/// Whether data directories of the cluster were put back from older copies.
pub(crate) fn has_old_copies(survey: &MetadataSurvey) -> bool {
    let cluster = abide_recovery::best_server(survey).map(|best| best.fingerprint);
    survey.servers.iter().any(|server| server.is_outdated && Some(server.fingerprint) == cluster)
}

/// What the metadata server of this node stores. `None` without the role.
pub(crate) fn own(state: &NodeState) -> Option<MetadataHolding> {
    let NodeDescription { name, address, .. } = joining::description(state);
    let holding = match state.server.get()?.holdings() {
        Ok(holdings) => holding_of(holdings, address),
        Err(error) => MetadataHolding { name, address, unreachable: error.to_string(), ..MetadataHolding::default() },
    };
    Some(holding)
}

/// This node, if it waits for the confirmation of its move.
pub(crate) fn own_move(state: &NodeState) -> Option<MovedNode> {
    let change = state.pending_move()?;
    Some(MovedNode {
        name: state.config.node_name.clone(),
        address: change.to.clone(),
        former_address: change.from.clone(),
    })
}

/// What all known metadata servers store, and which one has the most.
pub(crate) async fn survey(state: &NodeState) -> MetadataSurvey {
    let own_address = joining::description(state).address;
    let own = own(state);
    let asked = addresses(state)
        .into_iter()
        .filter(|address| *address != own_address)
        .map(|address| async move { (ask(state, &address).await, address) });
    let mut servers: Vec<MetadataHolding> = own.into_iter().collect();
    let mut moved = Vec::from_iter(own_move(state));
    for (answer, address) in futures::future::join_all(asked).await {
        let waiting = answer.as_ref().ok().and_then(|answer| answer.moved.clone());
        if let Some(node) = waiting.filter(|node| !moved.contains(node)) {
            moved.push(node);
        }
        let server = match answer.map(|answer| answer.directory) {
            Ok(Directory::NoServer) => continue,
            Ok(Directory::Empty(server) | Directory::Metadata(server)) => server,
            Err(unreachable) => MetadataHolding { address, unreachable, ..MetadataHolding::default() },
        };
        // A server may be known by several addresses. One that has not answered has no name.
        let is_same = |found: &MetadataHolding| {
            found.name == server.name && id(found) == id(&server) && found.fingerprint == server.fingerprint
        };
        if server.name.is_empty() || !servers.iter().any(is_same) {
            servers.push(server);
        }
    }
    servers.sort_by_cached_key(|server| (id(server).is_none(), NodeOrder::of(&server.name)));
    let best = best(&servers);
    MetadataSurvey {
        quorum: best.is_some_and(|best| has_quorum(best, &servers)),
        best: best.map_or(0, |best| best.node),
        servers,
        answered_by: state.config.node_name.clone(),
        moved,
    }
}

/// All known addresses: from the configuration, the metadata, and the log of this node's server.
fn addresses(state: &NodeState) -> BTreeSet<String> {
    let mut addresses: BTreeSet<String> = BTreeSet::from_iter(state.config.metadata_client.hosts_and_ports());
    if let Some(member) = state.member.get() {
        let view = member.metadata.view();
        let servers = view.nodes.with_role(Role::MetadataServer);
        addresses.extend(servers.map(|(_, entry)| host_and_port(&entry.address).to_owned()));
    }
    if let Some(Ok(holdings)) = state.server.get().map(|server| server.holdings()) {
        addresses.extend(holdings.servers.iter().map(|(_, address)| host_and_port(address).to_owned()));
    }
    addresses
}

/// Asks the node at `address` what it stores. The error says why it has not answered.
pub(super) async fn ask(state: &NodeState, address: &str) -> Result<Answer, String> {
    let asked = async {
        let mut client = client(state, address).await?;
        let survey = client.metadata(SurveyMetadata { local: true }).await;
        survey.map(tonic::Response::into_inner).map_err(|status| format!("{address}: {}", status.message()))
    };
    let survey = timeout(ANSWER_TIMEOUT, asked).await;
    let mut survey = survey.map_err(|_| format!("no answer from {address} within {ANSWER_TIMEOUT:?}"))??;
    let server = survey.servers.pop();
    let name = server.as_ref().map_or(survey.answered_by, |server| server.name.clone());
    let directory = match server {
        None => Directory::NoServer,
        Some(server) if !server.unreachable.is_empty() => return Err(server.unreachable),
        Some(server) if id(&server).is_none() => Directory::Empty(server),
        Some(server) if is_foreign(state, &server) || is_other_history(state, address) => {
            return Err(format!("a node of another cluster answers at {address}"));
        }
        Some(server) => Directory::Metadata(server),
    };
    Ok(Answer { name, directory, moved: survey.moved.pop() })
}

/// Whether `server` shares no fingerprint with this node, neither a current nor a former one. Another cluster can have
/// taken over an address that stale metadata still lists. A node without metadata cannot tell.
fn is_foreign(state: &NodeState, server: &MetadataHolding) -> bool {
    let mut own = state.server.get().map(MetadataServer::fingerprints).unwrap_or_default();
    own.extend(state.member.get().map(|member| member.joined.fingerprint));
    !own.is_empty() && !own.iter().any(|own| server.fingerprint == *own || server.former.contains(own))
}

/// Whether a server at `address` has another history than this node, although they share a fingerprint. One of them has
/// been recovered from a copy of the other.
pub(super) fn is_other_history(state: &NodeState, address: &str) -> bool {
    let Some(server) = state.server.get() else {
        return false;
    };
    matches!(
        server.conflicts().foreign.get(address),
        Some(Relation::RecoveredFromThis | Relation::SourceOfRecovery | Relation::RecoveredAlike)
    )
}

/// A connection to the recovery service of another node.
pub(crate) async fn client(state: &NodeState, address: &str) -> Result<RecoveryClient<Channel>, String> {
    let connecting = timeout(ANSWER_TIMEOUT, state.connector.connect(host_and_port(address))).await;
    let channel = connecting.map_err(|_| format!("no connection to {address} within {ANSWER_TIMEOUT:?}"))??;
    Ok(RecoveryClient::new(channel))
}

fn holding_of(holdings: Holdings, address: String) -> MetadataHolding {
    MetadataHolding {
        node: holdings.node.map_or(0, |node| node.0),
        name: holdings.name,
        address,
        unreachable: String::new(),
        fingerprint: holdings.fingerprint,
        former: holdings.former,
        term: holdings.term,
        last: Some(Position { term: holdings.last.term, node: holdings.last.node, index: holdings.last.index }),
        committed: holdings.committed,
        applied: holdings.applied,
        voters: holdings.voters.iter().map(|voter| voter.0).collect(),
        voter_sets: holdings
            .voter_sets
            .iter()
            .map(|set| VoterSet { voters: set.iter().map(|voter| voter.0).collect() })
            .collect(),
        documents: holdings.documents.into_iter().map(|(key, version)| DocumentVersion { key, version }).collect(),
        is_outdated: holdings.is_outdated,
        last_run_at: holdings.last_run_ms,
        waiting: holdings.waiting.into_iter().map(|(name, address)| WaitingNode { name, address }).collect(),
    }
}

/// The last entry of a server's log.
pub(crate) fn position(last: Option<&Position>) -> LogPosition {
    last.map_or_else(LogPosition::default, |last| LogPosition { term: last.term, node: last.node, index: last.index })
}

/// The server with the most committed changes: the one with the highest last entry, as in an election. Servers that
/// an earlier recovery abandoned do not count. Of two copies with the same entries, the later one is better.
fn best(servers: &[MetadataHolding]) -> Option<&MetadataHolding> {
    servers
        .iter()
        .filter(|found| id(found).is_some() && !abide_recovery::is_abandoned(found, servers))
        // Among equals the first one wins, so that all nodes give the same answer.
        .rev()
        .max_by_key(|found| (position(found.last.as_ref()), !found.is_outdated))
}

/// Whether enough voters answer to elect a leader. `best` knows the current voters. An outdated server refuses to vote.
fn has_quorum(best: &MetadataHolding, servers: &[MetadataHolding]) -> bool {
    let ids = |voters: &[u32]| voters.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let sets = best.voter_sets.iter();
    let quorums: Vec<Quorum> = sets.map(|set| Quorum::majority(ids(&set.voters))).collect();
    Quorum::all_met(&quorums, |node| {
        servers
            .iter()
            .any(|found| id(found) == Some(node) && found.fingerprint == best.fingerprint && !found.is_outdated)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holding(node: u32, fingerprint: u64, term: u64, index: u64) -> MetadataHolding {
        MetadataHolding {
            node,
            fingerprint,
            last: Some(Position { term, node: 1, index }),
            voters: vec![1, 2, 3],
            voter_sets: vec![VoterSet { voters: vec![1, 2, 3] }],
            ..MetadataHolding::default()
        }
    }

    fn judge(servers: &[MetadataHolding]) -> (u32, bool) {
        best(servers).map_or((0, false), |best| (best.node, has_quorum(best, servers)))
    }

    #[test]
    fn the_server_with_the_highest_last_entry_is_best() {
        assert_eq!(judge(&[]), (0, false));
        assert_eq!(judge(&[holding(3, 7, 2, 9)]), (3, false));
        // A higher term beats a longer log.
        let learner = MetadataHolding { voters: vec![1, 2, 3], ..holding(4, 7, 3, 8) };
        assert_eq!(judge(&[holding(3, 7, 2, 9), learner]), (4, false));
    }

    #[test]
    fn a_majority_needs_no_recovery() {
        assert_eq!(judge(&[holding(1, 7, 2, 9), holding(3, 7, 2, 9)]), (1, true));
        // Servers of another cluster or with an empty disk do not count.
        let empty = MetadataHolding::default();
        assert_eq!(judge(&[holding(1, 8, 1, 1), holding(3, 7, 2, 9), empty]), (3, false));
    }

    #[test]
    fn a_change_of_the_voters_needs_a_majority_of_both_sets() {
        let changing = |node| MetadataHolding {
            voters: vec![1, 2, 3, 4, 5],
            voter_sets: Vec::from([vec![1, 2, 3, 4, 5], vec![1, 2, 4, 5]].map(|voters| VoterSet { voters })),
            ..holding(node, 7, 2, 9)
        };
        assert_eq!(judge(&[1, 2, 3].map(changing)), (1, false));
        assert_eq!(judge(&[1, 2, 4].map(changing)), (1, true));
    }

    #[test]
    fn old_copies_do_not_vote_and_lose_against_a_later_one() {
        let old = |node, index| MetadataHolding { is_outdated: true, ..holding(node, 7, 2, index) };
        assert_eq!(judge(&[old(1, 9), old(2, 9), holding(3, 7, 2, 9)]), (3, false));
        assert_eq!(judge(&[old(1, 9), holding(2, 7, 2, 9), holding(3, 7, 2, 9)]), (2, true));
        // The latest copy is of a server that lagged.
        assert_eq!(judge(&[old(1, 9), holding(3, 7, 2, 8)]), (1, false));
    }

    #[test]
    fn abandoned_servers_do_not_count() {
        let voter_sets = vec![VoterSet { voters: vec![3] }];
        let recovered = MetadataHolding { former: vec![7], voters: vec![3], voter_sets, ..holding(3, 8, 1, 5) };
        let old = [holding(1, 7, 9, 99), holding(2, 7, 9, 99), recovered];
        assert_eq!(judge(&old), (3, true));
    }
}
