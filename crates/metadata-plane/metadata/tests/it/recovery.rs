//! Recovery from a single metadata server, and isolation of the replaced ones.

use std::path::Path;
use std::time::Duration;

use abide_metadata::{
    CommitError, Directories, LogPosition, PartitionEntry, PartitionTable, ProvisionSettings, RecoveryError,
    ServerFailure, Txn,
};
use abide_types::{Epoch, PartitionId};
use tempfile::TempDir;

use crate::cluster::{Node, Three, options, port, ports, soon, three, three_with, until};

const WAIT: Duration = Duration::from_secs(30);

/// Orders the recovery on the third server and stops it. Returns the new fingerprint.
async fn order_at_the_third(three: &mut Three) -> u64 {
    let third = three.nodes.pop().unwrap();
    let last = third.server.holdings().unwrap().last;
    let fingerprint = third.server.order_recovery(last, Directories::Current).await.unwrap();
    third.kill().await;
    fingerprint
}

/// Restarts the third server alone.
async fn start_the_third(three: &Three) -> Node {
    start("n3", three.directories[2].path(), &three.addresses).await
}

async fn start(name: &str, directory: &Path, others: &[String]) -> Node {
    Node::start(name, directory, port().await, options(others)).await
}

async fn lose_two(three: &mut Three) {
    for node in three.nodes.drain(..2) {
        node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_remaining_server_keeps_its_state_and_accepts_new_servers() {
    let mut three = three().await;
    let version = soon("commit", three.clients[0].commit(Txn::new().put("a", "1"))).await.unwrap();
    three.clients[2].view_at_least(version, WAIT).await.unwrap();
    let before = three.joined[2];
    lose_two(&mut three).await;

    let fingerprint = order_at_the_third(&mut three).await;
    let survivor = start_the_third(&three).await;
    let (client, joined) = survivor.join().await;
    assert_eq!(joined.node, before.node);
    assert_eq!(joined.fingerprint, fingerprint);
    assert_ne!(joined.fingerprint, before.fingerprint);
    let stored = soon("read", client.read("a")).await.unwrap().unwrap();
    assert_eq!((stored.value.as_ref(), stored.version), (&b"1"[..], version));
    assert_eq!(client.view().cluster.as_ref().unwrap().fingerprint, fingerprint);
    soon("commit", client.commit(Txn::new().put("a", "2"))).await.unwrap();

    // The lost servers return with empty directories and keep their names and IDs.
    let addresses = [survivor.address.clone()];
    let mut nodes = vec![survivor];
    for index in 0..2 {
        let directory = TempDir::new().unwrap();
        let name = format!("n{}", index + 1);
        let node = start(&name, directory.path(), &addresses).await;
        let (_, again) = node.join().await;
        assert_eq!(again.node, three.joined[index].node);
        nodes.push(node);
        three.directories.push(directory);
    }
    until("three voters", &nodes, |status| status.voters.len() == 3 && !status.changing).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_epoch_is_granted_again_after_a_recovery() {
    let mut three = three().await;
    let mut table = PartitionTable::default();
    let entry = PartitionEntry { epoch: Epoch(7), ..PartitionEntry::default() };
    table.partitions.insert(PartitionId(1), entry);
    let version = soon("commit", three.clients[0].commit(Txn::new().replace(&table)));
    let version = version.await.unwrap();
    three.clients[2].view_at_least(version, WAIT).await.unwrap();
    lose_two(&mut three).await;
    order_at_the_third(&mut three).await;
    let survivor = start_the_third(&three).await;
    let (client, _) = survivor.join().await;

    // The lost servers may have granted many more epochs, also for partitions without an entry.
    let lost = Epoch(1_000_000);
    let view = client.view();
    let table = &view.partition_table.partitions;
    assert_eq!(table.len(), usize::from(ProvisionSettings::default().partitions));
    assert!(table.values().all(|entry| lost < entry.epoch), "{table:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn replaced_servers_rejoin_and_cannot_elect_a_leader() {
    let mut three = three().await;
    lose_two(&mut three).await;
    let fingerprint = order_at_the_third(&mut three).await;
    // The other two servers return and are a majority. Entries that only they have were discarded.
    let two: Vec<Node> = {
        let [first, second] = ports::<2>().await;
        // They still list the third one. Otherwise they would wait, as copies do.
        let addresses = [first.address.clone(), second.address.clone(), three.addresses[2].clone()];
        let directories = &three.directories;
        vec![
            Node::start("n1", directories[0].path(), first, options(&addresses)).await,
            Node::start("n2", directories[1].path(), second, options(&addresses)).await,
        ]
    };
    let (client, _) = two[0].join().await;
    soon("commit", client.commit(Txn::new().put("rival", "1"))).await.unwrap();

    let survivor = start_the_third(&three).await;
    let (client, _) = survivor.join().await;
    let survivors = [survivor.address.clone()];
    for node in two {
        node.kill().await;
    }
    let mut nodes = vec![survivor];
    for index in 0..2 {
        let name = format!("n{}", index + 1);
        let directory = three.directories[index].path();
        let node = start(&name, directory, &survivors).await;
        let (_, joined) = node.join().await;
        assert_eq!(joined.node, three.joined[index].node);
        assert_eq!(joined.fingerprint, fingerprint);
        nodes.push(node);
        let aside = directory.with_file_name(format!(
            "{}.superseded-{:016x}",
            directory.file_name().unwrap().to_string_lossy(),
            three.joined[index].fingerprint
        ));
        assert!(aside.exists(), "{} is not kept", aside.display());
        std::fs::remove_dir_all(aside).unwrap();
    }
    until("three voters", &nodes, |status| status.voters.len() == 3 && !status.changing).await;
    assert_eq!(soon("read", client.read("rival")).await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replaced_server_detects_the_recovered_cluster_and_stops() {
    let mut three = three().await;
    let first = three.nodes.remove(0);
    three.nodes.remove(0).kill().await;
    let third = three.nodes.pop().unwrap();
    let last = third.server.holdings().unwrap().last;
    third.server.order_recovery(last, Directories::Current).await.unwrap();
    third.kill().await;
    let [port] = ports::<1>().await;
    let address = port.address.clone();
    let directory = three.directories[2].path();
    let survivor = Node::start("n3", directory, port, options(&three.addresses)).await;
    survivor.join().await;
    // As if the server had connected.
    let node = three.joined[2];
    let generation = abide_types::Generation(node.generation.0 + 1);
    first.server.learn_address(node.node, generation, &address);
    let mut failure = first.server.failure();
    let failed = soon("the failure", failure.wait_for(Option::is_some)).await;
    let Some(ServerFailure::Superseded(said)) = failed.unwrap().clone() else {
        panic!("unexpected failure");
    };
    assert!(said.contains("recovered without this node"), "{said}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_replaced_server_rejoins_when_any_recovered_one_reaches_it() {
    let mut three = three().await;
    lose_two(&mut three).await;
    let fingerprint = order_at_the_third(&mut three).await;
    let mut recovered = vec![start_the_third(&three).await];
    recovered[0].join().await;
    let directories = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    for (name, directory) in ["n4", "n5"].into_iter().zip(&directories) {
        let node = start(name, directory.path(), &[recovered[0].address.clone()]).await;
        node.join().await;
        recovered.push(node);
    }
    until("three voters", &recovered, |status| status.voters.len() == 3 && !status.changing).await;
    let survivor_address = recovered[0].address.clone();
    recovered.remove(0).kill().await;

    // The returning server knows where the survivor was recovered, but no address of a running server.
    let directory = TempDir::new().unwrap();
    let store = directory.path().join("metadata");
    std::fs::rename(three.directories[0].path(), &store).unwrap();
    let returned = start("n1", &store, &[]).await;
    let survivor = three.joined[2];
    returned.server.learn_address(survivor.node, survivor.generation, &survivor_address);
    let former = three.joined[0];
    // With the same generation, the next reply of the other recovered server would bring the old address back.
    let generation = abide_types::Generation(former.generation.0 + 1);
    recovered[0].server.learn_address(former.node, generation, &returned.address);
    let mut failure = returned.server.failure();
    let failed = soon("the failure", failure.wait_for(Option::is_some)).await.unwrap().clone();
    assert!(matches!(failed, Some(ServerFailure::Superseded(_))), "{failed:?}");
    returned.kill().await;

    let (_, joined) = start("n1", &store, &[]).await.join().await;
    assert_eq!((joined.node, joined.fingerprint), (former.node, fingerprint));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_a_recovery_among_old_copies_takes_the_votes_of_log_servers() {
    let segment = r#"{"replicas":[{"node":1,"storage":"0a"},{"node":2}]}"#;
    let chain = format!(r#"{{"segments":[{segment},{segment}]}}"#);
    for directories in [Directories::Current, Directories::OldCopies] {
        let mut three = three().await;
        let version = soon("commit", three.clients[0].commit(Txn::new().put("log/3", chain.clone()))).await.unwrap();
        three.clients[2].view_at_least(version, WAIT).await.unwrap();
        lose_two(&mut three).await;
        let third = three.nodes.pop().unwrap();
        let last = third.server.holdings().unwrap().last;
        let fingerprint = third.server.order_recovery(last, directories).await.unwrap();
        third.kill().await;

        let survivor = start_the_third(&three).await;
        let open = match directories {
            Directories::Current => segment.to_owned(),
            Directories::OldCopies => segment.replace("0a", &format!("{fingerprint:016x}")),
        };
        let stored = survivor.server.view().raw("log/3").unwrap().value.clone();
        assert_eq!(stored, format!(r#"{{"segments":[{segment},{open}]}}"#));
        survivor.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn entries_that_no_majority_committed_do_not_cancel_a_recovery() {
    // The first server stays the leader, because it does not notice the loss during the test.
    let mut three = three_with(|options| {
        options.election_timeout_min = Duration::from_secs(600);
        options.election_timeout_max = Duration::from_secs(1200);
    })
    .await;
    for node in three.nodes.drain(1..) {
        node.kill().await;
    }
    let leader = three.nodes.pop().unwrap();
    let confirmed = leader.server.holdings().unwrap().last;
    append_without_a_majority(&leader, "before the order").await;
    let fingerprint = leader.server.order_recovery(confirmed, Directories::Current).await.unwrap();
    append_without_a_majority(&leader, "after the order").await;
    leader.kill().await;

    let survivor = start("n1", three.directories[0].path(), &three.addresses).await;
    assert_eq!(survivor.server.holdings().unwrap().fingerprint, fingerprint);
    let (client, _) = survivor.join().await;
    soon("commit", client.commit(Txn::new().put("a", "1"))).await.unwrap();
}

async fn append_without_a_majority(leader: &Node, key: &str) {
    let before = leader.server.holdings().unwrap().last;
    let outcome = leader.server.commit_as_leader(Txn::new().put(key, "1")).await;
    assert!(matches!(outcome, Err(CommitError::Unknown { .. })), "{outcome:?}");
    assert!(before < leader.server.holdings().unwrap().last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_outdated_recovery_order_is_ignored() {
    let mut three = three().await;
    let third = three.nodes.pop().unwrap();
    let wrong = LogPosition { index: 1, ..LogPosition::default() };
    let refused = third.server.order_recovery(wrong, Directories::Current).await;
    assert!(matches!(refused, Err(RecoveryError::Moved { .. })), "{refused:?}");

    let last = third.server.holdings().unwrap().last;
    third.server.order_recovery(last, Directories::Current).await.unwrap();
    // The majority is still available.
    let version = soon("commit", three.clients[0].commit(Txn::new().put("a", "1"))).await.unwrap();
    three.clients[2].view_at_least(version, WAIT).await.unwrap();
    third.kill().await;
    let third = start("n3", three.directories[2].path(), &three.addresses).await;
    let (_, joined) = third.join().await;
    assert_eq!(joined.fingerprint, three.joined[2].fingerprint);
    three.nodes.push(third);
    until("three voters", &three.nodes, |status| status.voters.len() == 3).await;
}
