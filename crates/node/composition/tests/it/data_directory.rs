//! A start checks and repairs the data directory before it uses the stores.

use std::fs;
use std::time::Duration;

use abide_node::{DataDirError, NodeError};

use crate::directory::Directory;

/// How long a node waits for a cluster that does not exist.
const JOIN_TIMEOUT: Duration = Duration::from_millis(500);

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_a_cluster_with_another_name_is_not_opened() {
    let mut directory = Directory::new();
    directory.config.initialization_timeout = JOIN_TIMEOUT;
    directory.claim("other");
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::DataDir(DataDirError::Foreign { .. })), "{failure}");
    assert!(!directory.path("metadata").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_joined_another_cluster_does_not_serve_its_data() {
    let directory = Directory::new();
    directory.claim("test");
    directory.provision().await;
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::DataDir(DataDirError::FormerCluster { .. })), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_lost_its_metadata_waits_for_its_cluster() {
    let mut directory = Directory::new();
    directory.config.initialization_timeout = JOIN_TIMEOUT;
    directory.claim("test");
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::NotJoined { .. }), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_sets_its_outdated_stores_aside_and_creates_no_cluster() {
    let mut directory = Directory::new();
    directory.config.initialization_timeout = JOIN_TIMEOUT;
    directory.provision().await;
    fs::write(directory.path("outdated"), "ab").unwrap();
    let failure = directory.run_until_failure().await;
    assert!(matches!(failure, NodeError::NoCluster { .. }), "{failure}");
    assert!(directory.path("outdated-00000000000000ab/metadata").exists());
    assert!(directory.path("replaces").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_repairs_its_manifest_and_keeps_copies_of_new_files() {
    let directory = Directory::new();
    let fingerprint = format!("{:016x}", directory.provision().await);
    let current = fs::read_to_string(directory.path("metadata/CURRENT")).unwrap();
    let manifest = directory.path("metadata").join(current.trim());
    let spare = directory.path("metadata/spare");
    let intact = fs::read(&manifest).unwrap();
    let header = [u32::try_from(intact.len()).unwrap(), crc32c::crc32c(&intact)].map(u32::to_be_bytes);
    fs::create_dir(&spare).unwrap();
    fs::write(spare.join(current.trim()), [header.as_flattened(), &intact].concat()).unwrap();
    fs::write(&manifest, "damaged").unwrap();

    let has_joined =
        || fs::read_to_string(directory.path("node.json")).is_ok_and(|marker| marker.contains(&fingerprint));
    let started = async {
        while !has_joined() || !directory.path("partitions/spare").exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = started => {}
        failure = directory.run_until_failure() => panic!("{failure}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_keeps_its_data_after_a_recovery_has_changed_the_fingerprint() {
    let directory = Directory::new();
    directory.claim("test");
    let fingerprint = directory.provision_with(|cluster| cluster.former_fingerprints.push(format!("{:016x}", 7))).await;
    let fingerprint = format!("{fingerprint:016x}");
    let claimed = async {
        while !fs::read_to_string(directory.path("node.json")).unwrap().contains(&fingerprint) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = claimed => {}
        failure = directory.run_until_failure() => panic!("{failure}"),
    }
}
