//! The switch to the newer disk format.

use std::path::Path;

use abide_metadata::{ClusterDocument, ProvisionSettings, Txn};
use abide_types::Feature;
use rocksdb::DB;
use tempfile::TempDir;

use crate::cluster::{Node, options, port, soon};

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
async fn the_disk_format_changes_when_the_cluster_enables_it() {
    let directory = TempDir::new().unwrap();
    let node = start(directory.path()).await;
    node.join().await;
    node.shutdown().await;
    assert_eq!(format_in(directory.path()), "abide metadata 1");

    let node = start(directory.path()).await;
    let (client, _) = node.join().await;
    let mut cluster = ClusterDocument::clone(client.view().cluster.as_ref().unwrap());
    cluster.features.extend(Feature::MetadataBincode.name().map(str::to_owned));
    soon("commit", client.commit(Txn::new().replace(&cluster))).await.unwrap();
    node.shutdown().await;
    assert_eq!(format_in(directory.path()), "abide metadata 2");

    // The log now contains entries of both formats.
    let node = start(directory.path()).await;
    let (client, _) = node.join().await;
    let view = client.view();
    assert_eq!(view.cluster.as_ref().unwrap().features, cluster.features);
}
