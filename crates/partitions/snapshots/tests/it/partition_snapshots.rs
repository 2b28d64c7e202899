//! Retention, sharing, deletion and verification of snapshots and backups.

mod directories;
mod documents;
mod recoveries;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_snapshots::{
    BackedUpPartition, BackupManifest, Backups, ClusterId, Destination, History, KnownFiles, LocalFile, NewSnapshot,
    OwnSnapshots, PartitionSnapshots, Provenance, RepositoryError, Retention, SnapshotRef, StoreSettings,
};
use abide_types::{Epoch, Lsn, PartitionId};
use tempfile::TempDir;

use crate::Leader;

struct World {
    directory: TempDir,
    files: TempDir,
    known: Arc<KnownFiles>,
}

impl World {
    fn new() -> Self {
        Self { directory: TempDir::new().unwrap(), files: TempDir::new().unwrap(), known: Arc::default() }
    }

    fn destination(&self) -> Destination {
        let url = format!("file://{}/below", self.directory.path().display());
        Destination::open(&url, &StoreSettings::default()).unwrap()
    }

    fn snapshots(&self) -> PartitionSnapshots {
        PartitionSnapshots::new(&self.destination(), cluster(), PartitionId(3))
    }

    /// Creates a snapshot whose files are named after their contents.
    fn snapshot(&self, lsn: u64, epoch: u64, contents: &[&str]) -> NewSnapshot {
        let file = |content: &&str| {
            let path = self.files.path().join(content);
            if !path.exists() {
                fs::write(&path, content.repeat(1000)).unwrap();
            }
            LocalFile { name: format!("{content}.sst"), path }
        };
        NewSnapshot {
            lsn: Lsn(lsn),
            epoch: Epoch(epoch),
            node: 1,
            partitions: 4,
            created_at: 1000 + lsn,
            files: contents.iter().map(file).collect(),
        }
    }

    /// Publishes a snapshot, and deletes the others.
    async fn publish(&self, lsn: u64, epoch: u64, contents: &[&str]) -> Result<SnapshotRef, RepositoryError> {
        let new = self.snapshot(lsn, epoch, contents);
        let saved = self.snapshots().publish(new, &self.known, &Leader::Current, 1, true).await?;
        Ok(saved.snapshot)
    }

    /// The file of an object.
    fn path(&self, object: &str) -> PathBuf {
        self.directory.path().join("below").join(object)
    }

    fn objects(&self) -> Vec<String> {
        let root = self.directory.path().join("below");
        let mut found = Vec::new();
        collect(&root, &root, &mut found);
        found.sort();
        found
    }

    fn stored_files(&self) -> usize {
        self.objects().iter().filter(|name| name.contains("/files/")).count()
    }
}

fn collect(root: &Path, dir: &Path, found: &mut Vec<String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(root, &path, found);
        } else {
            found.push(path.strip_prefix(root).unwrap().display().to_string());
        }
    }
}

fn cluster() -> ClusterId {
    ClusterId::new("test", 0xabc)
}

#[tokio::test]
async fn only_new_files_are_uploaded_and_unused_ones_are_deleted() {
    let world = World::new();
    let snapshots = world.snapshots();
    assert_eq!(snapshots.pointer().await.unwrap(), None);
    let first = world.snapshot(10, 1, &["a", "b"]);
    let first = snapshots.publish(first, &world.known, &Leader::Current, 1, true).await.unwrap();
    assert_eq!((first.sent_bytes, first.snapshot.bytes), (2000, 2000));
    assert_eq!(first.snapshot_lsn, Lsn(10));

    let second = world.snapshot(20, 1, &["b", "c"]);
    let second = snapshots.publish(second, &world.known, &Leader::Current, 1, true).await.unwrap();
    assert_eq!((second.sent_bytes, second.snapshot.bytes), (1000, 2000));
    assert_eq!(second.snapshot_lsn, Lsn(20));
    assert_eq!(world.stored_files(), 2, "{:?}", world.objects());
    let pointer = snapshots.pointer().await.unwrap().unwrap();
    assert_eq!(pointer.retained, std::slice::from_ref(&second.snapshot));
    let name = "3/lsn_00000000000000000020-snap_";
    assert_eq!(world.objects().iter().filter(|object| object.starts_with(name)).count(), 1);
    assert_eq!(world.objects().iter().filter(|object| object.contains("/lsn_")).count(), 1);

    let to = TempDir::new().unwrap();
    let fetched = snapshots.fetch(&second.snapshot, to.path(), &crate::unlimited()).await.unwrap();
    assert_eq!((fetched.lsn, fetched.partitions), (20, 4));
    assert_eq!(fs::read_to_string(to.path().join("c.sst")).unwrap(), "c".repeat(1000));
    assert_eq!(snapshots.verify(&second.snapshot).await.unwrap(), 2000);
}

#[tokio::test]
async fn the_configured_number_of_snapshots_is_retained() {
    let world = World::new();
    let snapshots = world.snapshots();
    let mut snapshot_lsn = Vec::new();
    for lsn in [10, 20, 30, 40] {
        let new = world.snapshot(lsn, 1, &["a"]);
        snapshot_lsn
            .push(snapshots.publish(new, &world.known, &Leader::Current, 3, true).await.unwrap().snapshot_lsn.0);
    }
    assert_eq!(snapshot_lsn, [10, 10, 10, 20]);
    let pointer = snapshots.pointer().await.unwrap().unwrap();
    let kept: Vec<u64> = pointer.retained.iter().map(|kept| kept.lsn).collect();
    assert_eq!(kept, [20, 30, 40]);
}

#[tokio::test]
async fn without_cleanup_nothing_is_deleted() {
    let world = World::new();
    let snapshots = world.snapshots();
    for (lsn, content) in [(10, "a"), (20, "b")] {
        let new = world.snapshot(lsn, 1, &[content]);
        snapshots.publish(new, &world.known, &Leader::Current, 1, false).await.unwrap();
    }
    assert_eq!(world.stored_files(), 2);
}

#[tokio::test]
async fn a_former_leader_cannot_publish_or_delete() {
    let world = World::new();
    let snapshots = world.snapshots();
    let new = world.snapshot(30, 7, &["a"]);
    snapshots.publish(new, &world.known, &Leader::Current, 1, true).await.unwrap();
    let late = world.snapshot(20, 6, &["b"]);
    let refused = snapshots.publish(late, &world.known, &Leader::Deposed, 1, true).await.unwrap_err();
    assert!(matches!(refused, RepositoryError::NotRecorded(_)), "{refused}");
    assert_eq!(snapshots.pointer().await.unwrap().unwrap().latest().unwrap().lsn, 30);
    // Files of a leader with a higher epoch are kept, regardless of which leader deletes.
    let files = world.directory.path().join("below/3/files");
    fs::write(files.join(format!("{:020}-beef", 9)), "later").unwrap();
    fs::write(files.join(format!("{:020}-beef", 5)), "earlier").unwrap();
    let new = world.snapshot(40, 8, &["a"]);
    snapshots.publish(new, &world.known, &Leader::Current, 1, true).await.unwrap();
    let left: Vec<_> = world.objects().into_iter().filter(|name| name.ends_with("beef")).collect();
    assert_eq!(left, [format!("3/files/{:020}-beef", 9)]);
}

#[tokio::test]
async fn a_leader_replaces_the_snapshots_of_another_history_whatever_their_numbers() {
    for (lsn, epoch) in [(30, 7), (20, 6), (40, 8)] {
        let world = World::new();
        let snapshots = world.snapshots();
        snapshots.publish(world.snapshot(30, 7, &["a"]), &world.known, &Leader::Current, 3, true).await.unwrap();
        let new = world.snapshot(lsn, epoch, &["b"]);
        let saved = snapshots.publish(new, &world.known, &Leader::PutBack, 3, true).await.unwrap();
        assert_eq!(saved.snapshot_lsn, Lsn(lsn));
        assert_eq!(snapshots.pointer().await.unwrap().unwrap().retained, [saved.snapshot]);
    }
}

#[tokio::test]
async fn a_recovered_cluster_takes_its_pointer_over_and_fences_its_former_self() {
    let world = World::new();
    let former = world.snapshots();
    let recovered = PartitionSnapshots::new(&world.destination(), ClusterId::new("test", 0xdef), PartitionId(3))
        .with_former_fingerprints(vec![cluster().fingerprint]);
    for (snapshots, succeeds) in [(&former, true), (&recovered, true), (&former, false)] {
        let saved = snapshots.publish(world.snapshot(10, 1, &["a"]), &world.known, &Leader::Current, 3, true).await;
        assert_eq!(saved.is_ok(), succeeds, "{saved:?}");
    }
    assert_eq!(recovered.pointer().await.unwrap().unwrap().retained.len(), 2);
}

#[tokio::test]
async fn a_snapshot_stays_proven_while_it_is_retained() {
    let world = World::new();
    let snapshots = world.snapshots();
    let saved = snapshots.publish(world.snapshot(10, 4, &["a"]), &world.known, &Leader::Current, 1, true).await;
    let retained = [saved.unwrap().snapshot];
    let mut metadata = snapshots.metadata(&retained[0]).await.unwrap();
    let mut own = OwnSnapshots { ids: vec![metadata.id.clone()] };
    (0..100).for_each(|attempt| own.add(&format!("failed{attempt}"), &retained));
    assert_eq!((own.judge(&metadata, Epoch(4)), own.ids.len()), (Provenance::Own, 9));
    own.add("next", &[]);
    assert_eq!(own.judge(&metadata, Epoch(4)), Provenance::Foreign);
    metadata.recorded = false;
    assert_eq!([4, 3].map(|epoch| own.judge(&metadata, Epoch(epoch))), [Provenance::Unproven, Provenance::Foreign]);
}

#[tokio::test]
async fn concurrent_publications_are_serialized() {
    let world = World::new();
    let mut tasks = Vec::new();
    for lsn in 1..=8 {
        let snapshots = world.snapshots();
        let known = Arc::clone(&world.known);
        let new = world.snapshot(lsn, 1, &["a"]);
        tasks.push(tokio::spawn(
            async move { snapshots.publish(new, &known, &Leader::Current, 100, true).await.is_ok() },
        ));
    }
    let mut published = 0;
    for task in tasks {
        published += usize::from(task.await.unwrap());
    }
    let pointer = world.snapshots().pointer().await.unwrap().unwrap();
    assert!(published > 0);
    assert_eq!(pointer.retained.len(), published);
}

#[tokio::test]
async fn snapshots_of_another_cluster_are_rejected() {
    let world = World::new();
    let new = world.snapshot(10, 1, &["a"]);
    world.snapshots().publish(new.clone(), &world.known, &Leader::Current, 1, true).await.unwrap();
    let other = PartitionSnapshots::new(&world.destination(), ClusterId::new("test", 0xdef), PartitionId(3));
    for error in [
        other.pointer().await.unwrap_err(),
        other.publish(new, &world.known, &Leader::Current, 1, true).await.unwrap_err(),
    ] {
        let text = error.to_string();
        assert_eq!(
            text,
            "3/latest.json belongs to cluster 'test' (0000000000000abc), this is 'test' (0000000000000def)"
        );
    }
}

#[tokio::test]
async fn damaged_files_are_reported() {
    let world = World::new();
    let snapshots = world.snapshots();
    let new = world.snapshot(10, 1, &["a"]);
    let saved = snapshots.publish(new, &world.known, &Leader::Current, 1, true).await.unwrap().snapshot;
    let objects = world.objects();
    let file = objects.iter().find(|name| name.contains("/files/")).unwrap();
    let path = world.directory.path().join("below").join(file);
    let whole = fs::read(&path).unwrap();
    let to = TempDir::new().unwrap();

    let mut flipped = whole.clone();
    flipped[500] ^= 1;
    fs::write(&path, flipped).unwrap();
    let error = snapshots.fetch(&saved, to.path(), &crate::unlimited()).await.unwrap_err().to_string();
    assert!(error.starts_with(&format!("{file} is damaged: its SHA-256 is")), "{error}");
    fs::write(&path, &whole[..10]).unwrap();
    let error = snapshots.verify(&saved).await.unwrap_err().to_string();
    assert_eq!(error, format!("{file} is damaged: it has 10 bytes instead of 1000"));
    fs::remove_file(&path).unwrap();
    let error = snapshots.fetch(&saved, to.path(), &crate::unlimited()).await.unwrap_err();
    assert!(matches!(error, RepositoryError::Missing { .. }), "{error}");
    fs::write(&path, whole).unwrap();
    snapshots.verify(&saved).await.unwrap();

    let metadata = objects.iter().find(|name| name.ends_with("metadata.json")).unwrap();
    let path = world.directory.path().join("below").join(metadata);
    let text = fs::read_to_string(&path).unwrap().replace("a.sst", "../a");
    fs::write(&path, text).unwrap();
    let error = snapshots.metadata(&saved).await.unwrap_err();
    assert!(matches!(error, RepositoryError::Damaged { .. }), "{error}");
    // An invalid snapshot does not prevent the next one.
    let new = world.snapshot(20, 1, &["a"]);
    let next = snapshots.publish(new, &world.known, &Leader::Current, 2, true).await.unwrap();
    assert_eq!(next.snapshot_lsn, Lsn(20));
    snapshots.verify(&next.snapshot).await.unwrap();
}

#[tokio::test]
async fn a_note_of_damage_stays_as_long_as_its_file() {
    let world = World::new();
    let snapshots = world.snapshots();
    let publish =
        |lsn, content| snapshots.publish(world.snapshot(lsn, 1, &[content]), &world.known, &Leader::Current, 2, true);
    let notes = || world.objects().iter().filter(|name| name.contains(".suspect")).count();
    let first = publish(10, "a").await.unwrap().snapshot;
    let file = world.objects().into_iter().find(|name| name.contains("/files/")).unwrap();
    fs::write(world.directory.path().join("below").join(file), "x".repeat(1000)).unwrap();
    snapshots.verify(&first).await.unwrap_err();
    assert_eq!(notes(), 1);

    publish(20, "b").await.unwrap();
    assert_eq!(notes(), 1, "the first snapshot is still retained");
    publish(30, "c").await.unwrap();
    assert_eq!((notes(), world.stored_files()), (0, 2));
}

/// Stores a backup of one partition without its manifest. Returns the manifest and the number of
/// uploaded bytes.
async fn stored(world: &World, backups: &Backups, id: &str, lsn: u64, contents: &[&str]) -> (BackupManifest, u64) {
    let new = world.snapshot(lsn, 1, contents);
    let stored = backups.store(&cluster(), PartitionId(0), new, &world.known).await;
    let (snapshot, sent) = stored.unwrap();
    let manifest = BackupManifest {
        restored_from: None,
        recoveries: 0,
        former_fingerprints: Vec::new(),
        ancestry: None,
        format: 1,
        id: id.to_owned(),
        cluster: cluster(),
        partitions: 1,
        version: "0".to_owned(),
        created_at: lsn,
        snapshots: vec![BackedUpPartition { partition: 0, snapshot }],
        documents: Vec::new(),
        secrets: Vec::new(),
        scheduled: false,
    };
    (manifest, sent)
}

async fn listed(backups: &Backups) -> Vec<BackupManifest> {
    let listed = backups.list().await.unwrap().into_iter();
    listed.map(|backup| backup.manifest.unwrap()).collect()
}

#[tokio::test]
async fn only_a_single_backup_is_returned_with_its_documents() {
    let world = World::new();
    let backups = Backups::at(world.destination());
    let (mut manifest, _) = stored(&world, &backups, "one", 10, &["a"]).await;
    manifest.documents.push(abide_snapshots::BackedUpDocument { key: "schema".to_owned(), value: "{}".to_owned() });
    backups.finish(&manifest).await.unwrap();
    assert_eq!(listed(&backups).await[0].documents, []);
    for id in [None, Some(manifest.id.as_str())] {
        assert_eq!(backups.get(id).await.unwrap().manifest.unwrap(), manifest);
    }
}

#[tokio::test]
async fn backups_share_files_and_exist_once_their_manifest_is_written() {
    let world = World::new();
    let backups = Backups::at(world.destination());
    let mut ids = Vec::new();
    for (id, lsn, contents) in [("one", 10, ["a", "b"]), ("two", 20, ["b", "c"])] {
        let (manifest, sent) = stored(&world, &backups, id, lsn, &contents).await;
        assert_eq!(sent, if id == "one" { 2000 } else { 1000 });
        assert!(backups.get(Some(id)).await.is_err(), "there is no manifest yet");
        backups.finish(&manifest).await.unwrap();
        assert_eq!(backups.get(None).await.unwrap().manifest.unwrap(), manifest);
        assert!(backups.finish(&manifest).await.is_err(), "a backup never changes");
        ids.push(manifest);
    }
    assert_eq!(listed(&backups).await, ids);
    for manifest in ids {
        let snapshot = &manifest.snapshots[0].snapshot;
        let snapshots = backups.shelf(&manifest.cluster, PartitionId(0));
        assert_eq!(snapshots.verify(snapshot).await.unwrap(), 2000);
    }
}

#[tokio::test]
async fn pruning_keeps_the_latest_backup_and_those_of_operators() {
    let world = World::new();
    let backups = Backups::at(world.destination());
    // The clock was set back before the last one.
    for (id, at) in [("manual", 10), ("old", 20), ("kept", 30), ("latest", 5)] {
        let (mut manifest, _) = stored(&world, &backups, id, at, &["shared", &id[..1]]).await;
        manifest.scheduled = id != "manual";
        backups.finish(&manifest).await.unwrap();
    }
    let _crashed = backups.begin("run", Some(&cluster()), 1000).await.unwrap();
    let mut history = History::read(&backups, &crate::adopting(cluster(), 0), "latest", &world.known).await.unwrap();
    let retention = Retention { keep: 2, every_ms: 0 };
    assert!(history.prune(&backups, &crate::adopting(cluster(), 0), "run", retention, 2000).await.is_err());
    backups.abandon(&crate::adopting(cluster(), 0)).await.unwrap();
    history.prune(&backups, &crate::adopting(cluster(), 0), "run", retention, 2000).await.unwrap();
    let left = listed(&backups).await;
    let ids: Vec<&str> = left.iter().map(|snapshot| &*snapshot.id).collect();
    assert_eq!(ids, ["latest", "manual", "kept"]);
    for manifest in left {
        let snapshots = backups.shelf(&manifest.cluster, PartitionId(0));
        let snapshot = &manifest.snapshots[0].snapshot;
        assert_eq!(snapshots.verify(snapshot).await.unwrap(), snapshot.bytes);
    }
}

#[tokio::test]
async fn deleting_a_backup_keeps_shared_files_and_waits_for_running_backups() {
    let world = World::new();
    let backups = Backups::at(world.destination());
    let mut manifests = Vec::new();
    for (id, lsn, contents) in [("one", 10, ["a", "b"]), ("two", 20, ["b", "c"])] {
        let marker = backups.begin("run", None, 1000).await.unwrap();
        let (manifest, _) = stored(&world, &backups, id, lsn, &contents).await;
        backups.finish(&manifest).await.unwrap();
        marker.remove().await;
        manifests.push(manifest);
    }
    // A third backup is in progress and reuses existing files.
    let marker = backups.begin("run", None, 2000).await.unwrap();
    backups.abandon(&crate::adopting(cluster(), 0)).await.unwrap();
    let refused = backups.delete("one", 32_000).await.unwrap_err();
    assert!(matches!(refused, RepositoryError::Busy { what: "making", seconds: 30, .. }), "{refused}");
    marker.remove().await;
    // The marker of a crashed operation remains until it expires.
    let _crashed = backups.begin("run", None, 2000).await.unwrap();
    assert!(backups.delete("one", 80_000_000).await.is_err());

    // The manifest, the metadata of the snapshot, and the file that only this backup uses.
    assert_eq!(backups.delete("one", 100_000_000).await.unwrap(), 3);
    assert_eq!(listed(&backups).await, manifests[1..]);
    let snapshots = backups.shelf(&cluster(), PartitionId(0));
    let kept = &manifests[1].snapshots[0].snapshot;
    assert_eq!(snapshots.verify(kept).await.unwrap(), 2000);
    assert_eq!(world.stored_files(), 2, "{:?}", world.objects());

    assert_eq!(backups.delete("two", 100_000_000).await.unwrap(), 4);
    assert_eq!(world.stored_files(), 0, "{:?}", world.objects());
    assert!(matches!(backups.delete("two", 100_000_000).await, Err(RepositoryError::Missing { .. })));
    for wrong in ["", "../one", "one/x", "."] {
        let refused = backups.delete(wrong, 1).await.unwrap_err();
        assert!(matches!(refused, RepositoryError::Id { .. }), "{refused}");
    }
    // Only the marker of the crashed operation remains.
    let left = world.objects();
    assert!(matches!(&left[..], [only] if only.starts_with("backup-marks/making-")), "{left:?}");
}

#[tokio::test]
async fn a_backup_fails_if_a_leader_has_written_to_another_directory() {
    let world = World::new();
    let other = World::new();
    let (manifest, _) = stored(&other, &Backups::at(other.destination()), "one", 10, &["a"]).await;
    let backups = Backups::at(world.destination());
    assert!(backups.finish(&manifest).await.unwrap_err().is_damage());
    assert_eq!(listed(&backups).await, []);
}

#[test]
fn invalid_destinations_are_rejected_with_a_hint() {
    let refuse = |url: &str| Destination::open(url, &StoreSettings::default()).unwrap_err().to_string();
    assert_eq!(refuse("bucket"), "invalid snapshot destination 'bucket': use file://, s3://, gs:// or az://");
    assert_eq!(
        refuse("file://relative"),
        "invalid snapshot destination 'file://relative': use file:///DIRECTORY with an absolute path"
    );
    assert_eq!(refuse("s3://"), "invalid snapshot destination 's3://': use s3://BUCKET/PREFIX");
    assert_eq!(
        refuse("s3://ada:hunter2@bucket/x"),
        "invalid snapshot destination 's3://***@bucket/x': remove the user and the password from the URL"
    );
    assert_eq!(
        refuse("ftp://host/x"),
        "invalid snapshot destination 'ftp://host/x': unknown scheme 'ftp', use file, s3, gs or az"
    );
}
