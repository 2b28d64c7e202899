//! Backups and snapshots in a store that fails at each request, and in which each object is damaged.
//!
//! A daily schedule keeps three backups. A backup counts as restorable if its downloaded files equal the original ones.

mod checks;
mod forks;
mod races;
mod retention;

use std::fs;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use abide_snapshots::{
    BackedUpPartition, BackupManifest, Backups, ClusterId, Depth, History, KnownBackups, KnownFiles, LocalFile,
    NewSnapshot, PartitionSnapshots, RepositoryError, Retention, RetryPolicy, SnapshotRef,
};
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::Leader;
use crate::faulty_store::{self, Bucket, Damage, Fault, MODIFIED_AT};

type Outcome<T = ()> = Result<T, RepositoryError>;

const HOUR: u64 = 3_600_000;
const DAILY: Retention = Retention { keep: 3, every_ms: 24 * HOUR };
const DAMAGES: [Damage; 5] = [Damage::Missing, Damage::Truncated, Damage::Flipped, Damage::Decayed, Damage::Unreadable];
/// Faults with the number of requests that they last. A long one is also a crash of the node.
const FAULTS: [(Fault, usize); 5] = [
    (Fault::Refused, 1),
    (Fault::Refused, 1000),
    (Fault::ErrorReply, 1),
    (Fault::CutReply, 1),
    (Fault::CutReply, 1000),
];

/// A cluster with one partition, so that the order of its requests is fixed. The id of a backup is its hour.
struct World {
    bucket: Arc<Mutex<Bucket>>,
    backups: Backups,
    snapshots: PartitionSnapshots,
    cluster: ClusterId,
    known: Arc<KnownFiles>,
    files: TempDir,
}

impl World {
    fn new(retries: usize) -> Self {
        Self::retrying(RetryPolicy { max_attempts: retries, ..RetryPolicy::default() })
    }

    fn retrying(policy: RetryPolicy) -> Self {
        let (bucket, destination) = faulty_store::start(policy);
        let cluster = ClusterId::new("test", 1);
        Self {
            bucket,
            snapshots: PartitionSnapshots::new(&destination, cluster.clone(), PartitionId(0)),
            backups: Backups::at(destination),
            cluster,
            known: Arc::default(),
            files: TempDir::new().unwrap(),
        }
    }

    async fn with_backups(hours: &[u64]) -> Self {
        let world = Self::new(0);
        for hour in hours {
            world.create(*hour).await.unwrap();
        }
        world
    }

    fn own(&self, recoveries: usize) -> KnownBackups {
        crate::adopting(self.cluster.clone(), recoveries)
    }

    fn reset(&mut self, bucket: &Bucket, failing: Range<usize>, fault: Fault) {
        self.known = Arc::default();
        self.bucket.lock().clone_from(bucket);
        self.bucket.lock().fail(failing, fault);
    }

    /// All objects except the notes beside existing files.
    fn keys(&self) -> Vec<String> {
        let objects = &self.bucket.lock().objects;
        let is_note = |key: &str| key.strip_suffix(".suspect").is_some_and(|file| objects.contains_key(file));
        objects.keys().filter(|key| !is_note(key)).cloned().collect()
    }

    /// One file is in all states, and one only in this one.
    fn state(&self, hour: u64) -> NewSnapshot {
        let files = ["shared0".to_owned(), format!("own{hour}")].map(|name| {
            let path = self.files.path().join(&name);
            if !path.exists() {
                fs::write(&path, name.repeat(10)).unwrap();
            }
            LocalFile { name, path }
        });
        NewSnapshot {
            lsn: Lsn(hour),
            epoch: Epoch(1),
            node: 1,
            partitions: 1,
            created_at: hour * HOUR,
            files: files.into(),
        }
    }

    async fn create(&self, hour: u64) -> Outcome {
        let marker = self.backups.begin("run", Some(&self.cluster), hour * HOUR).await?;
        let made = async { self.backups.finish(&self.upload(hour).await?).await }.await;
        marker.remove().await;
        made
    }

    async fn upload(&self, hour: u64) -> Outcome<BackupManifest> {
        let stored = self.backups.store(&self.cluster, PartitionId(0), self.state(hour), &self.known);
        let partition = 0;
        let snapshot = stored.await?.0;
        Ok(BackupManifest {
            restored_from: None,
            recoveries: 0,
            former_fingerprints: Vec::new(),
            ancestry: None,
            format: 1,
            id: hour.to_string(),
            cluster: self.cluster.clone(),
            partitions: 1,
            version: "0".to_owned(),
            created_at: hour * HOUR,
            snapshots: vec![BackedUpPartition { partition, snapshot }],
            documents: Vec::new(),
            secrets: Vec::new(),
            scheduled: true,
        })
    }

    async fn prune(&self, hour: u64) -> Outcome<History> {
        self.backups.abandon(&self.own(0)).await?;
        let mut history = History::read(&self.backups, &self.own(0), &hour.to_string(), &self.known).await?;
        history.prune(&self.backups, &self.own(0), "run", DAILY, hour * HOUR).await?;
        Ok(history)
    }

    async fn publish(&self, hour: u64) -> Outcome {
        self.snapshots.publish(self.state(hour), &self.known, &Leader::Current, 1, true).await.map(drop)
    }

    /// Returns the hour of the state.
    async fn fetch(&self, from: &PartitionSnapshots, snapshot: &SnapshotRef) -> Outcome<u64> {
        let to = TempDir::new().unwrap();
        from.fetch(snapshot, to.path(), &crate::unlimited()).await?;
        for file in self.state(snapshot.lsn).files {
            assert!(fs::read(to.path().join(file.name)).unwrap() == fs::read(file.path).unwrap());
        }
        Ok(snapshot.lsn)
    }

    async fn fetch_snapshot(&self) -> Option<u64> {
        let pointer = self.snapshots.pointer().await.ok()??;
        self.fetch(&self.snapshots, pointer.latest()?).await.ok()
    }

    async fn restore(&self, manifest: Outcome<BackupManifest>) -> Outcome<u64> {
        let from = self.backups.shelf(&self.cluster, PartitionId(0));
        self.fetch(&from, &manifest?.snapshots[0].snapshot).await
    }

    /// The restorable backups, and the number of other listed ones.
    async fn restorable(&self) -> (Vec<u64>, usize) {
        let listed = self.backups.list().await.unwrap();
        let count = listed.len();
        let mut hours = Vec::new();
        for backup in listed {
            hours.extend(self.restore(backup.manifest).await);
        }
        let others = count - hours.len();
        (hours, others)
    }

    /// Runs `operation` with each fault at each of its requests, and `check` after the store has returned.
    async fn at_each_request<T>(
        &mut self,
        faults: &[(Fault, usize)],
        operation: impl AsyncFn(&Self) -> Outcome<T>,
        check: impl AsyncFn(&Self, Outcome<T>),
    ) {
        let before = self.bucket.lock().clone();
        for (fault, length) in faults {
            for at in 0.. {
                self.reset(&before, at..at + length, *fault);
                let outcome = operation(self).await;
                let Some(request) = self.bucket.lock().heal() else {
                    assert!(outcome.is_ok() && at > 4, "{:?}", outcome.err());
                    break;
                };
                println!("{fault:?} for {length} requests from number {at}, {request}");
                let error = outcome.as_ref().err();
                assert!(!error.is_some_and(RepositoryError::is_damage), "{error:?}");
                check(self, outcome).await;
            }
        }
    }
}

#[tokio::test]
async fn a_failed_backup_and_its_retry_do_not_shorten_the_history() {
    let mut world = World::with_backups(&[0, 24, 48]).await;
    let check = async |world: &World, created: Outcome| {
        let (hours, others) = world.restorable().await;
        assert_eq!((&hours[..3], others), (&[0, 24, 48][..], 0));
        let latest = 72 + u64::from(created.is_err());
        if created.is_err() {
            world.create(latest).await.unwrap();
        }
        world.prune(latest).await.unwrap();
        assert_eq!(world.restorable().await, (vec![24, 48, latest], 0));
        // The shared file, and three objects of each backup.
        assert_eq!(world.keys().len(), 10, "{:?}", world.keys());
    };
    world.at_each_request(&FAULTS, async |world| world.create(72).await, check).await;
}

#[tokio::test]
async fn a_failed_pruning_keeps_the_history_and_the_next_one_cleans_up() {
    let mut world = World::with_backups(&[0, 24, 48, 72]).await;
    let check = async |world: &World, _| {
        let (hours, others) = world.restorable().await;
        assert!(hours.ends_with(&[24, 48, 72]) && others == 0, "{hours:?}");
        world.backups.abandon(&world.own(0)).await.unwrap();
        world.create(96).await.unwrap();
        world.prune(96).await.unwrap();
        assert_eq!(world.restorable().await, (vec![48, 72, 96], 0));
        assert_eq!(world.keys().len(), 10, "{:?}", world.keys());
    };
    world.at_each_request(&FAULTS, async |world| world.prune(72).await, check).await;
}

#[tokio::test]
async fn a_restore_fails_or_returns_the_latest_state() {
    let mut world = World::with_backups(&[0]).await;
    // An unreadable manifest is ordered by the time in its id.
    let mut latest = world.upload(24).await.unwrap();
    latest.id = abide_snapshots::new_id();
    world.backups.finish(&latest).await.unwrap();
    let restore = async |world: &World| {
        let manifest = world.backups.get(None).await?.manifest?;
        world.backups.check(&world.known).backup(&manifest, Depth::All).await?;
        world.restore(Ok(manifest)).await
    };
    let check = async |world: &World, restored: Outcome<u64>| {
        assert!(matches!(restored, Ok(24) | Err(_)), "{restored:?}");
        assert_eq!(restore(world).await.unwrap(), 24);
    };
    world.at_each_request(&FAULTS, restore, check).await;
}

#[tokio::test]
async fn a_failed_snapshot_leaves_a_usable_one() {
    let mut world = World::new(0);
    world.publish(1).await.unwrap();
    let check = async |world: &World, published: Outcome| {
        let latest = world.fetch_snapshot().await.unwrap();
        assert!(published.is_err() || latest == 2);
        world.publish(3).await.unwrap();
        assert_eq!((world.fetch_snapshot().await, world.keys().len()), (Some(3), 4));
    };
    world.at_each_request(&FAULTS, async |world| world.publish(2).await, check).await;
}

#[tokio::test]
async fn a_failed_upload_in_parts_leaves_no_incomplete_file() {
    let mut world = World::new(0);
    fs::write(world.files.path().join("shared0"), vec![7; (8 << 20) + 1]).unwrap();
    let check = async |world: &World, _| {
        world.create(1).await.unwrap();
        assert_eq!(world.restorable().await, (vec![1], 0));
    };
    world
        .at_each_request(&[(Fault::Refused, 1), (Fault::ErrorReply, 1)], async |world| world.upload(0).await, check)
        .await;
}

#[tokio::test]
async fn a_conditional_write_that_was_stored_succeeds_despite_an_error() {
    for retries in [0, 1] {
        let world = World::new(retries);
        let mut manifest = world.upload(0).await.unwrap();
        world.bucket.lock().fail(2..3, Fault::ErrorReply);
        world.backups.finish(&manifest).await.unwrap();
        assert_eq!(world.bucket.lock().heal().unwrap(), "PUT backups/0/manifest.json");
        manifest.created_at += 1;
        let other = world.backups.finish(&manifest).await.unwrap_err();
        assert!(other.to_string().contains("already exists"), "{other}");
    }
}

#[tokio::test]
async fn the_marker_of_an_operator_is_removed_when_the_store_returns() {
    let world = World::with_backups(&[0]).await;
    world.bucket.lock().fail(1..1000, Fault::Refused);
    world.backups.delete("0", 0).await.unwrap_err();
    world.bucket.lock().heal();
    let created = async {
        while world.create(1).await.is_err() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), created).await.unwrap();
    assert_eq!(world.restorable().await, (vec![0, 1], 0));
}

/// The backups 0, 24, 48 and 72, and the objects that only 48 needs: a file, its metadata and its manifest.
async fn four_backups() -> (World, Vec<String>) {
    let world = World::with_backups(&[0, 24, 72]).await;
    let others = world.keys();
    world.create(48).await.unwrap();
    let mut own = world.keys();
    own.retain(|key| !others.contains(key));
    assert_eq!(own.len(), 3);
    (world, own)
}

#[tokio::test]
async fn a_damaged_backup_does_not_count_and_does_not_affect_others() {
    let (mut world, own) = four_backups().await;
    let before = world.bucket.lock().clone();
    for (key, damage) in own.iter().flat_map(|key| DAMAGES.map(|damage| (key, damage))) {
        println!("{damage:?} {key}");
        world.reset(&before, 0..0, Fault::Refused);
        world.bucket.lock().damage(key, damage);
        let history = world.prune(72).await.unwrap();
        let is_listed = damage != Damage::Missing || !key.starts_with("backups/");
        assert_eq!(world.restorable().await, (vec![0, 24, 72], is_listed.into()));
        assert!(!is_listed || history.problems["48"].to_string().contains(key));

        world.create(96).await.unwrap();
        world.prune(96).await.unwrap();
        world.backups.delete("72", 0).await.unwrap();
        assert_eq!(world.restorable().await.0, [24, 96]);
        if is_listed {
            // The deletions have kept its other objects.
            world.bucket.lock().objects.insert(key.clone(), before.objects[key].clone());
            assert_eq!(world.restorable().await, (vec![24, 48, 96], 0));
            world.bucket.lock().damage(key, damage);
            world.backups.delete("48", 0).await.unwrap();
        }
        assert_eq!(world.restorable().await, (vec![24, 96], 0));
        assert_eq!(world.keys().len(), 7, "{:?}", world.keys());
    }
}

#[tokio::test]
async fn a_schedule_deletes_no_backup_from_before_a_recovery() {
    let world = World::with_backups(&[0, 24, 48, 72]).await;
    for hour in [96, 120, 144, 168] {
        let manifest = BackupManifest { recoveries: 1, ..world.upload(hour).await.unwrap() };
        world.backups.finish(&manifest).await.unwrap();
    }
    assert_eq!(world.backups.count_scheduled(&world.own(1)).await.unwrap(), 4);
    let mut history = History::read(&world.backups, &world.own(1), "168", &world.known).await.unwrap();
    history.prune(&world.backups, &world.own(1), "run", DAILY, 168 * HOUR).await.unwrap();
    let mut kept = world.restorable().await.0;
    kept.sort_unstable();
    assert_eq!(kept, [0, 24, 48, 72, 120, 144, 168]);
}

#[tokio::test]
async fn a_backup_that_is_deleted_after_the_check_does_not_count() {
    let (world, _) = four_backups().await;
    let mut history = History::read(&world.backups, &world.own(0), "72", &world.known).await.unwrap();
    world.backups.delete("48", 0).await.unwrap();
    history.prune(&world.backups, &world.own(0), "run", DAILY, 0).await.unwrap();
    assert_eq!(world.restorable().await, (vec![0, 24, 72], 0));
}

#[tokio::test]
async fn a_damaged_shared_file_is_uploaded_again_and_an_intact_one_is_read_once() {
    for damage in DAMAGES {
        let world = World::with_backups(&[0, 24, 48]).await;
        let bucket = world.bucket.lock().clone();
        let (key, _) = bucket.objects.iter().find(|(_, object)| object.content.starts_with(b"shared")).unwrap();
        let requests: Vec<_> = bucket.requests.iter().filter_map(|request| request.strip_suffix(key)).collect();
        assert_eq!(requests, ["PUT ", "GET "]);
        world.bucket.lock().damage(key, damage);
        if matches!(damage, Damage::Decayed | Damage::Unreadable) {
            // Only reading shows it. Another node does so.
            let history = History::read(&world.backups, &world.own(0), "48", &KnownFiles::default()).await;
            assert_eq!(history.unwrap().problems.len(), 3);
        }
        world.create(72).await.unwrap();
        assert_eq!(world.restorable().await, (vec![0, 24, 48, 72], 0), "{damage:?}");
    }
}

#[tokio::test]
async fn the_next_snapshot_is_usable_whichever_object_was_damaged() {
    let mut world = World::new(0);
    world.publish(1).await.unwrap();
    let before = world.bucket.lock().clone();
    for (at, damage) in (0..before.objects.len()).flat_map(|at| DAMAGES[..4].iter().map(move |damage| (at, *damage))) {
        world.reset(&before, 0..0, Fault::Refused);
        world.publish(2).await.unwrap();
        let key = &world.keys()[at];
        world.bucket.lock().damage(key, damage);
        assert_eq!(world.fetch_snapshot().await, None, "{damage:?} {key}");
        world.publish(3).await.unwrap();
        assert_eq!(world.fetch_snapshot().await, Some(3), "{damage:?} {key}");
    }
}

#[tokio::test]
async fn a_damaged_marker_is_named_and_expires() {
    for damage in [Damage::Truncated, Damage::Flipped, Damage::Unreadable] {
        let world = World::with_backups(&[0]).await;
        let _crashed = world.backups.begin("run", None, MODIFIED_AT).await.unwrap();
        let key = world.keys().into_iter().find(|key| key.contains("making")).unwrap();
        world.bucket.lock().damage(&key, damage);
        let busy = world.backups.delete("0", MODIFIED_AT + HOUR).await.unwrap_err();
        assert!(busy.to_string().contains(&format!("delete {key}")), "{busy}");
        world.backups.delete("0", MODIFIED_AT + 24 * HOUR).await.unwrap();
    }
}

#[tokio::test]
async fn retries_work_with_constant_pauses_and_without_any() {
    for (first, factor, max) in [(5, 1.0, 50), (0, 2.0, 50), (20, 2.0, 5), (0, 1.0, 0)] {
        let [initial_interval, max_interval] = [first, max].map(Duration::from_millis);
        let world = World::retrying(RetryPolicy { initial_interval, factor, max_interval, max_attempts: 3 });
        world.bucket.lock().fail(0..3, Fault::ErrorReply);
        world.publish(1).await.unwrap();
        assert!(world.bucket.lock().heal().is_some());
        assert_eq!(world.fetch_snapshot().await, Some(1));
    }
}
