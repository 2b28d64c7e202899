//! Raft's log is bounded in bytes.

use std::time::Duration;

use abide_metadata::{Metadata, MetadataOptions, Txn};

use crate::cluster::{Node, options, port, three_with, until};

const WAIT: Duration = Duration::from_secs(30);
const DOCUMENT_BYTES: usize = 100_000;
const CHANGES: u8 = 60;

fn trim_after_three_changes(options: &mut MetadataOptions) {
    options.snapshot_every_bytes = 3 * DOCUMENT_BYTES;
}

/// Returns the last version.
async fn change_often(client: &Metadata) -> u64 {
    let mut version = 0;
    for number in 1..=CHANGES {
        version = client.commit(Txn::new().put("schema", vec![number; DOCUMENT_BYTES])).await.unwrap();
    }
    version
}

async fn assert_last_change(node: &Node, version: u64) {
    let (client, _) = node.join().await;
    let view = client.view_at_least(version, WAIT).await.unwrap();
    assert!(view.raw("schema").unwrap().value == vec![CHANGES; DOCUMENT_BYTES]);
    assert!(client.read("schema").await.unwrap().as_ref() == view.raw("schema"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn large_entries_are_purged_also_while_a_server_is_down() {
    let mut three = three_with(trim_after_three_changes).await;
    three.nodes.pop().unwrap().kill().await;
    let version = change_often(&three.clients[0]).await;
    until("a short log", &three.nodes, |status| status.purged + 20 >= version).await;

    let back = Node::start("n3", three.directories[2].path(), port().await, options(&three.addresses)).await;
    assert_last_change(&back, version).await;
    until("a snapshot", &[back], |status| status.snapshot + 20 >= version).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_start_trims_a_log_that_has_grown() {
    let mut three = three_with(|options| options.snapshot_every_bytes = usize::MAX).await;
    let version = change_often(&three.clients[0]).await;
    until("a long log", &three.nodes, |status| status.applied >= version && status.purged == 0).await;
    three.nodes.pop().unwrap().shutdown().await;

    let mut settings = options(&three.addresses);
    trim_after_three_changes(&mut settings);
    let back = Node::start("n3", three.directories[2].path(), port().await, settings).await;
    assert_last_change(&back, version).await;
    until("a short log", &[back], |status| status.purged + 3 == version && status.snapshot >= version).await;
}
