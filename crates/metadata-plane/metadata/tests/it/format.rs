//! The switch to the newer disk format.

use std::path::Path;

use abide_metadata::ProvisionSettings;
use rocksdb::DB;
use tempfile::TempDir;

use crate::cluster::{Node, options, port};

/// Starts a cluster of one server.
async fn start(directory: &Path) -> Node {
    let mut settings = options(&[]);
    settings.auto_provision = Some(ProvisionSettings::default());
    Node::start("n1", directory, port().await, settings).await
}

/// The disk format of a stopped server.
fn format_in(directory: &Path) -> String {
    let db = DB::open_default(directory).unwrap();
    String::from_utf8(db.get([1]).unwrap().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_cluster_begins_at_the_floor_and_with_its_disk_format() {
    let directory = TempDir::new().unwrap();
    let node = start(directory.path()).await;
    let (client, _) = node.join().await;
    let cluster = client.view().cluster.clone().unwrap();
    assert!(cluster.has_reached_floor());
    node.shutdown().await;
    assert_eq!(format_in(directory.path()), "abide metadata 2");

    // The log has entries of both formats.
    let node = start(directory.path()).await;
    let (client, _) = node.join().await;
    assert_eq!(client.view().cluster.as_ref().unwrap().features, cluster.features);
}
