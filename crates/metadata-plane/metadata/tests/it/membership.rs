use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_metadata::{JoinError, NodeState, RemoveError, ServerFailure, Txn};
use abide_types::NodeId;
use tempfile::TempDir;

use crate::cluster::{Node, addresses, options, port, ports, soon, three, three_with, until};

const WAIT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_node_receives_a_snapshot_if_the_log_was_purged() {
    let adjust = |options: &mut abide_metadata::MetadataOptions| {
        options.snapshot_every = 50;
        options.entries_kept = 5;
    };
    let mut three = three_with(adjust).await;
    let client = three.clients[0].clone();
    let mut version = 0;
    for number in 0..120 {
        version = client.commit(Txn::new().put(format!("key/{}", number % 10), number.to_string())).await.unwrap();
    }
    until("compaction", &three.nodes, |status| status.snapshot >= 50 && status.purged >= 40).await;

    let directory = TempDir::new().unwrap();
    let mut settings = options(&three.addresses);
    adjust(&mut settings);
    let fresh = Node::start("n4", directory.path(), port().await, settings).await;
    let (client, joined) = fresh.join().await;
    assert_eq!(joined.node, NodeId(4));
    let view = client.view_at_least(version, WAIT).await.unwrap();
    assert_eq!(view.raw("key/9").unwrap().value.as_ref(), b"119");
    assert_eq!(view.keys().filter(|key| key.starts_with("key/")).count(), 10);
    three.nodes.push(fresh);
    // Raft publishes its metrics later than the state shows the entries.
    until("a snapshot at the new node", &three.nodes, |status| status.snapshot >= 50 && status.purged >= 40).await;
    // With four servers, the fourth is a learner.
    until("a learner", &three.nodes, |status| status.voters.len() == 3 && status.learners == [NodeId(4)]).await;

    // A restart restores the state from snapshot and log.
    let fresh = three.nodes.pop().unwrap();
    fresh.shutdown().await;
    let back = Node::start("n4", directory.path(), port().await, options(&three.addresses)).await;
    let (client, _) = back.join().await;
    let view = client.view_at_least(version, WAIT).await.unwrap();
    assert_eq!(view.raw("key/9").unwrap().value.as_ref(), b"119");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_removed_node_loses_its_vote_and_cannot_return() {
    let mut three = three().await;
    let leader = three.leader().await;
    // Removing the leader is the hardest case, because it must hand over in the middle of the request.
    let removed = three.joined[leader].node;
    let client = three.clients[(leader + 1) % 3].clone();
    soon("removal", client.remove_node(removed)).await.unwrap();
    let gone = three.nodes.remove(leader);
    until("two voters", &three.nodes, |status| status.voters.len() == 2 && status.learners.is_empty()).await;
    // A follower knows a new membership before it has applied the entries before it.
    let mut views = client.watch();
    let shown = views.wait_for(|view| view.nodes.is_removed(removed));
    drop(soon("the removal in the view", shown).await.unwrap());
    // The removed node receives no more entries, possibly not even its removal, so it asks the
    // others.
    let mut failure = gone.server.failure();
    let reported = soon("the failure of the removed node", failure.wait_for(Option::is_some)).await;
    let removal = ServerFailure::Removed { node: removed };
    assert_eq!(*reported.unwrap(), Some(removal));
    gone.shutdown().await;

    let name = format!("n{}", leader + 1);
    let directory = three.directories[leader].path();
    let seeds = three.addresses.clone();
    let back = Node::start(&name, directory, port().await, options(&seeds)).await;
    let refused = soon("join", back.server.join()).await;
    assert!(matches!(refused, Err(JoinError::Removed { node }) if node == removed));
    back.shutdown().await;

    // A new directory can use the name. It gets a new ID and a vote.
    let directory = TempDir::new().unwrap();
    let fresh = Node::start(&name, directory.path(), port().await, options(&seeds)).await;
    let (_, joined) = fresh.join().await;
    assert_eq!(joined.node, NodeId(4));
    three.nodes.push(fresh);
    until("three voters", &three.nodes, |status| status.voters.len() == 3 && status.voters.contains(&NodeId(4))).await;
    let unknown = client.remove_node(NodeId(77)).await;
    assert!(matches!(unknown, Err(RemoveError::Refused(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_draining_server_regains_its_vote_when_it_is_active() {
    let three = three().await;
    let leader = three.leader().await;
    let draining = (leader + 1) % 3;
    let node = three.joined[draining].node;
    let client = three.clients[leader].clone();
    for (state, voters) in [(NodeState::Draining, 2), (NodeState::Active, 3)] {
        let mut nodes = (*client.view().nodes).clone();
        nodes.nodes.get_mut(&node).unwrap().state = state;
        let version = client.commit(Txn::new().replace(&nodes)).await.unwrap();
        client.view_at_least(version, WAIT).await.unwrap();
        until("the voters", &three.nodes, |status| status.voters.len() == voters).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn draining_leaders_hand_over_until_one_voter_is_left() {
    let three = three().await;
    for voters in [2, 1] {
        let leader = three.leader().await;
        let node = three.joined[leader].node;
        let client = &three.clients[leader];
        let mut nodes = (*client.view().nodes).clone();
        nodes.nodes.get_mut(&node).unwrap().state = NodeState::Draining;
        let version = client.commit(Txn::new().replace(&nodes)).await.unwrap();
        for client in &three.clients {
            client.view_at_least(version, WAIT).await.unwrap();
        }
        until("a leader with a vote", &three.nodes, |status| {
            let has_vote = status.leader.is_some_and(|leader| status.voters.contains(&leader));
            status.voters.len() == voters && !status.changing && has_vote
        })
        .await;
        assert_ne!(three.leader().await, leader);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_draining_server_keeps_its_vote_while_the_majority_depends_on_it() {
    let mut three = three().await;
    let leader = three.leader().await;
    let dead = (leader + 1) % 3;
    let draining = three.joined[(leader + 2) % 3].node;
    let client = three.clients[leader].clone();
    let mut nodes = (*client.view().nodes).clone();
    nodes.nodes.get_mut(&draining).unwrap().state = NodeState::Draining;
    // The leader has heard from the dead server a moment ago.
    three.nodes.remove(dead).kill().await;
    client.commit(Txn::new().replace(&nodes)).await.unwrap();
    for number in 0..20 {
        let txn = Txn::new().put("key", number.to_string());
        soon("a commit", client.commit(txn)).await.unwrap();
    }

    let name = format!("n{}", dead + 1);
    let seeds = options(&three.addresses);
    let back = Node::start(&name, three.directories[dead].path(), port().await, seeds).await;
    back.join().await;
    three.nodes.push(back);
    until("the vote leaves", &three.nodes, |status| status.voters.len() == 2 && status.learners == [draining]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_founder_with_a_new_directory_does_not_elect_itself_while_it_replays_the_log() {
    let directories = [(); 4].map(|()| TempDir::new().unwrap());
    let ports = ports::<3>().await;
    let mut settings = options(&addresses(&ports));
    settings.auto_provision = Some(abide_metadata::ProvisionSettings::default());
    let mut nodes = Vec::new();
    let mut former = 0;
    for (index, port) in ports.into_iter().enumerate() {
        let name = format!("n{}", index + 1);
        let directory = directories[index].path();
        let node = Node::start(&name, directory, port, settings.clone());
        nodes.push(node.await);
        settings.auto_provision = None;
    }
    for node in &nodes {
        let (client, _) = node.join().await;
        former = client.view().nodes.nodes[&NodeId(1)].directory;
        // More entries than the first message of a leader has.
        for number in 0..20 {
            let txn = Txn::new().put("key", number.to_string());
            client.commit(txn).await.unwrap();
        }
    }
    let has_three_voters = |status: &abide_metadata::ServerStatus| status.voters.len() == 3 && !status.changing;
    until("three voters", &nodes, has_three_voters).await;
    nodes.remove(0).kill().await;

    settings.former_directory = Some(former);
    let timeout = settings.election_timeout_max;
    let is_slow = Arc::new(AtomicBool::new(true));
    let is_open = {
        let is_slow = is_slow.clone();
        move |server: &abide_metadata::MetadataServer| {
            if !is_slow.load(Ordering::SeqCst) {
                return true;
            }
            // The status shows the entries of the last request only a moment after its response.
            tokio::task::block_in_place(|| std::thread::sleep(timeout / 4));
            server.status().voters.is_empty()
        }
    };
    let founder = Node::start_behind("n1", directories[3].path(), port().await, settings, is_open);
    nodes.push(founder.await);
    let server = nodes[2].server.clone();
    let joining = tokio::spawn(async move { server.join().await.map(drop) });
    until("the first entries", &nodes[2..], |status| status.voters == [NodeId(1)]).await;
    let term = nodes[2].server.status().term;
    tokio::time::sleep(4 * timeout).await;
    assert_eq!(nodes[2].server.status().term, term);

    is_slow.store(false, Ordering::SeqCst);
    soon("joining", joining).await.unwrap().unwrap();
    until("three voters again", &nodes, has_three_voters).await;
}
