//! Stores snapshots and backups in local servers that emulate S3 and Azure Blob Storage. Google
//! Cloud Storage is not tested, because its emulators lack conditional writes and multipart uploads
//! in the XML API.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::{env, fs};

use abide_snapshots::{
    BackedUpPartition, BackupManifest, Backups, ClusterId, Destination, KnownFiles, LocalFile, NewSnapshot,
    PartitionSnapshots, RepositoryError, StoreSettings,
};
use abide_types::{Epoch, Lsn, PartitionId};
use tempfile::TempDir;

use crate::Leader;

/// An emulator, started by `tests/stores/store.py`. It stops when this is dropped.
struct Server {
    process: Child,
    url: String,
}

impl Server {
    fn start(kind: &str) -> Server {
        let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stores");
        let python = here.join(".venv/bin/python");
        assert!(python.exists(), "{} is missing: run scripts/bootstrap --tests", python.display());
        let mut process = Command::new(python)
            .arg(here.join("store.py"))
            .arg(kind)
            // The emulator stops when its input is closed, even if this process crashes.
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut url = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut url).unwrap();
        let url = url.trim().to_owned();
        assert!(url.starts_with("http://"), "cannot start the {kind} emulator");
        Server { process, url }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn s3() {
    let server = Server::start("s3");
    let settings = StoreSettings {
        aws_region: Some("us-east-1".to_owned()),
        aws_endpoint_url: Some(server.url.clone()),
        aws_access_key_id: Some("key".to_owned()),
        aws_secret_access_key: Some("not-secret".to_owned()),
        aws_allow_http: true,
        ..StoreSettings::default()
    };
    check(Destination::open("s3://abide/some/where", &settings).unwrap()).await;
}

/// The settings for Azure come from the environment, so the test runs in a separate process.
#[tokio::test]
async fn azure() {
    let server = Server::start("azure");
    let done = Command::new(env::current_exe().unwrap())
        .args(["--exact", "stores::azure_by_environment", "--ignored", "--nocapture"])
        .env("AZURE_STORAGE_USE_EMULATOR", "true")
        .env("AZURITE_BLOB_STORAGE_URL", &server.url)
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success() && stdout.contains("1 passed"), "{stdout}{}", String::from_utf8_lossy(&done.stderr));
}

#[tokio::test]
#[ignore = "run by the test `azure`, which sets the environment"]
async fn azure_by_environment() {
    check(Destination::open("az://abide/some/where", &StoreSettings::default()).unwrap()).await;
}

fn snapshot(dir: &Path, lsn: u64, epoch: u64, files: &[(&str, usize)]) -> NewSnapshot {
    let file = |(name, bytes): &(&str, usize)| {
        let path = dir.join(name);
        if !path.exists() {
            let content: Vec<u8> = (0..*bytes).map(|at| (at * 31 % 251) as u8).collect();
            fs::write(&path, content).unwrap();
        }
        LocalFile { name: (*name).to_owned(), path }
    };
    NewSnapshot {
        lsn: Lsn(lsn),
        epoch: Epoch(epoch),
        node: 1,
        partitions: 4,
        created_at: lsn,
        files: files.iter().map(file).collect(),
    }
}

/// Publishes, downloads and deletes snapshots and backups, which share files.
async fn check(destination: Destination) {
    let dir = TempDir::new().unwrap();
    check_snapshots(&destination, dir.path()).await;
    check_backups(destination, dir.path()).await;
}

async fn check_snapshots(destination: &Destination, dir: &Path) {
    let known = Arc::<KnownFiles>::default();
    let snapshots = PartitionSnapshots::new(destination, ClusterId::new("test", 1), PartitionId(0));
    assert_eq!(snapshots.pointer().await.unwrap(), None);
    // Larger than one part of a multipart upload.
    let files = [("large.sst", 20 << 20), ("small.sst", 100)];
    let first = snapshot(dir, 10, 1, &files);
    let first = snapshots.publish(first, &known, &Leader::Current, 1, true).await.unwrap();
    assert_eq!(first.sent_bytes, (20 << 20) + 100);
    let files = [("large.sst", 20 << 20), ("other.sst", 200)];
    let second = snapshot(dir, 20, 2, &files);
    let second = snapshots.publish(second, &known, &Leader::Current, 1, true).await.unwrap();
    assert_eq!(second.sent_bytes, 200);

    let to = TempDir::new().unwrap();
    snapshots.fetch(&second.snapshot, to.path(), &crate::unlimited()).await.unwrap();
    for (name, _) in files {
        let stored = fs::read(dir.join(name));
        let fetched = fs::read(to.path().join(name));
        assert!(stored.unwrap() == fetched.unwrap(), "{name} differs");
    }
    assert!(
        snapshots.fetch(&first.snapshot, to.path(), &crate::unlimited()).await.is_err(),
        "the first snapshot was not deleted"
    );

    let late = snapshot(dir, 15, 1, &[("small.sst", 100)]);
    let refused = snapshots.publish(late, &known, &Leader::Deposed, 1, true).await.unwrap_err();
    assert!(matches!(refused, RepositoryError::NotRecorded(_)), "{refused}");

    let mut tasks = Vec::new();
    for lsn in 21..=26 {
        let snapshots = snapshots.clone();
        let known = Arc::clone(&known);
        let new = snapshot(dir, lsn, 2, &[("small.sst", 100)]);
        tasks.push(tokio::spawn(
            async move { snapshots.publish(new, &known, &Leader::Current, 100, false).await.is_ok() },
        ));
    }
    let mut published = 1;
    for task in tasks {
        published += usize::from(task.await.unwrap());
    }
    let pointer = snapshots.pointer().await.unwrap().unwrap();
    assert_eq!(pointer.retained.len(), published);
}

async fn check_backups(destination: Destination, dir: &Path) {
    let backups = Backups::at(destination);
    let marker = backups.begin("run", None, 1000).await.unwrap();
    let busy = backups.delete("first", 1000).await.unwrap_err();
    assert!(matches!(busy, RepositoryError::Busy { .. }), "{busy}");
    let files = [("large.sst", 20 << 20), ("other.sst", 200)];
    let sent = back_up(&backups, "first", snapshot(dir, 30, 2, &files)).await;
    assert_eq!(sent, (20 << 20) + 200);
    let files = [("large.sst", 20 << 20), ("small.sst", 100)];
    let sent = back_up(&backups, "second", snapshot(dir, 31, 2, &files)).await;
    assert_eq!(sent, 100, "the large file is already stored");
    marker.remove().await;

    // The manifest, the metadata of the snapshot, and the file that only this backup uses.
    assert_eq!(backups.delete("first", 1000).await.unwrap(), 3);
    let left = backups.list().await.unwrap();
    let [second] = &left[..] else {
        panic!("{left:?}");
    };
    let second = second.manifest.as_ref().unwrap();
    assert_eq!(second.id, "second");
    let snapshots = backups.shelf(&second.cluster, PartitionId(0));
    let verified = snapshots.verify(&second.snapshots[0].snapshot).await.unwrap();
    assert_eq!(verified, (20 << 20) + 100);
}

/// Stores a backup of a cluster with one partition. Returns the number of uploaded bytes.
async fn back_up(backups: &Backups, id: &str, new: NewSnapshot) -> u64 {
    let cluster = ClusterId::new("test", 1);
    let created_at = new.created_at;
    let known = Arc::default();
    let stored = backups.store(&cluster, PartitionId(0), new, &known);
    let (snapshot, sent) = stored.await.unwrap();
    let manifest = BackupManifest {
        restored_from: None,
        recoveries: 0,
        former_fingerprints: Vec::new(),
        ancestry: None,
        format: 1,
        id: id.to_owned(),
        cluster,
        partitions: 1,
        version: "0".to_owned(),
        created_at,
        snapshots: vec![BackedUpPartition { partition: 0, snapshot }],
        documents: Vec::new(),
        secrets: Vec::new(),
        scheduled: false,
    };
    backups.finish(&manifest).await.unwrap();
    sent
}
