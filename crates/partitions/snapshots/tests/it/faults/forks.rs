//! Copies of a cluster that write backups to one destination.

use abide_snapshots::{
    Author, BackupManifest, Census, ClusterId, ForkCause, History, OwnBackups, RestoredFrom, Retention, Rivals,
};

use super::{HOUR, World};
use crate::faulty_store::Damage;

/// A cluster with one node, whose schedule keeps two backups.
#[derive(Clone)]
struct Side<'a> {
    world: &'a World,
    own: OwnBackups,
    author: Author,
    former_fingerprints: Vec<String>,
}

fn id(hour: u64) -> String {
    ulid::Ulid::from_parts(hour * HOUR, 0).to_string()
}

impl<'a> Side<'a> {
    /// A cluster with backups from the hours 1 and 2.
    async fn original(world: &'a World) -> Self {
        let author =
            Author { cluster: world.cluster.clone(), recoveries: 0, addresses: ["original".to_owned()].into() };
        let mut side = Self { world, own: OwnBackups::default(), author, former_fingerprints: Vec::new() };
        side.run(&[1, 2]).await;
        side
    }

    fn copy(&self) -> Self {
        let mut copy = self.clone();
        copy.author.addresses = ["copy".to_owned()].into();
        copy
    }

    fn recovered(&self, hour: u64) -> Self {
        let mut recovered = self.copy();
        recovered.former_fingerprints.push(self.author.cluster.fingerprint.clone());
        recovered.author.cluster = ClusterId::new("test", 100 + hour);
        recovered.own.note_recoveries(&recovered.former_fingerprints, hour * HOUR);
        recovered
    }

    async fn census(&self) -> Census {
        let ids = self.world.backups.ids().await.unwrap();
        Census::take(&self.world.backups, &ids, &self.own.at("", self.author.clone())).await.unwrap()
    }

    async fn forks(&self) -> Vec<(String, ForkCause)> {
        self.census().await.forks.into_iter().map(|fork| (fork.id, fork.cause)).collect()
    }

    /// Records the backup of an hour, and uploads everything but its manifest.
    async fn prepare(&mut self, hour: u64) -> BackupManifest {
        let census = self.census().await;
        let ancestry = Some(self.own.add(&id(hour), "", &self.author, &census));
        let mut manifest = self.world.upload(hour).await.unwrap();
        let cluster = self.author.cluster.clone();
        if cluster != self.world.cluster {
            let state = self.world.state(hour);
            let stored = self.world.backups.store(&cluster, abide_types::PartitionId(0), state, &self.world.known);
            manifest.snapshots[0].snapshot = stored.await.unwrap().0;
        }
        let former_fingerprints = self.former_fingerprints.clone();
        BackupManifest { id: id(hour), cluster, ancestry, former_fingerprints, ..manifest }
    }

    async fn run(&mut self, hours: &[u64]) {
        let World { backups, known: files, .. } = self.world;
        for hour in hours {
            let manifest = self.prepare(*hour).await;
            backups.finish(&manifest).await.unwrap();
            let known = self.own.at("", self.author.clone());
            let mut history = History::read(backups, &known, &manifest.id, files).await.unwrap();
            let retention = Retention { keep: 2, every_ms: 0 };
            history.prune(backups, &known, &manifest.id, retention, hour * HOUR).await.unwrap();
        }
    }
}

/// The hours of the backups that make that of `hour` ambiguous.
async fn rivals(world: &World, hour: u64) -> Vec<u64> {
    let listed = world.backups.list().await.unwrap();
    let backup = world.backups.get(Some(&id(hour))).await.unwrap().manifest.unwrap();
    Rivals::among(&listed).of(&backup).iter().map(|rival| rival.created_at / HOUR).collect()
}

/// Writes a scheduled backup as version 0.7.0 does.
async fn add_unlisted(world: &World, hour: u64) {
    let manifest = BackupManifest { id: id(hour), ..world.upload(hour).await.unwrap() };
    world.backups.finish(&manifest).await.unwrap();
}

#[tokio::test]
async fn neither_side_of_a_fork_deletes_a_backup_that_the_other_counts() {
    let world = World::new(0);
    let mut original = Side::original(&world).await;
    let mut copy = original.copy();
    original.run(&[3]).await;
    copy.run(&[4, 5, 6]).await;
    assert_eq!(world.restorable().await, (vec![2, 3, 5, 6], 0));
    original.run(&[7, 8]).await;
    assert_eq!(world.restorable().await, (vec![2, 5, 6, 7, 8], 0));
    assert_eq!(original.forks().await, [(id(5), ForkCause::Copy), (id(6), ForkCause::Copy)]);
    assert_eq!(copy.forks().await, [(id(7), ForkCause::Original), (id(8), ForkCause::Original)]);
    assert_eq!(rivals(&world, 8).await, [5, 6]);
    assert_eq!(rivals(&world, 5).await, [7, 8]);
    assert_eq!(rivals(&world, 2).await, [0; 0]);

    for hour in [5, 6] {
        world.backups.delete(&id(hour), 0).await.unwrap();
    }
    original.run(&[9]).await;
    assert_eq!(world.restorable().await, (vec![8, 9], 0));
    assert_eq!(original.forks().await, []);
}

#[tokio::test]
async fn the_last_backup_from_other_addresses_stays_although_no_fork_shows() {
    let world = World::new(0);
    let mut copy = Side::original(&world).await.copy();
    copy.run(&[3, 4, 5]).await;
    assert_eq!(world.restorable().await, (vec![2, 4, 5], 0));
    assert_eq!(copy.forks().await, []);

    // A cluster whose addresses change all the time keeps no more than that.
    for hour in 6..10 {
        copy.author.addresses = [hour.to_string()].into();
        copy.run(&[hour]).await;
    }
    assert_eq!(world.restorable().await, (vec![8, 9], 0));
}

#[tokio::test]
async fn a_recovered_cluster_is_not_the_copy_of_its_own_lost_nodes() {
    let world = World::new(0);
    let mut lost = Side::original(&world).await;
    let mut recovered = lost.recovered(3);
    recovered.author.addresses.clone_from(&lost.author.addresses);
    lost.run(&[4]).await;
    assert_eq!(recovered.forks().await, [(id(4), ForkCause::Replaced)]);
}

#[tokio::test]
async fn a_fork_whose_manifest_fails_to_be_read_still_protects_the_shared_backups() {
    let world = World::new(0);
    let mut original = Side::original(&world).await;
    let mut copy = original.copy();
    original.run(&[3]).await;
    world.bucket.lock().damage(&format!("backups/{}/manifest.json", id(3)), Damage::Unreadable);
    copy.run(&[4, 5]).await;
    assert_eq!(world.restorable().await, (vec![2, 4, 5], 1));
}

#[tokio::test]
async fn a_forgotten_backup_stays_after_its_manifest_is_repaired() {
    let world = World::new(0);
    let mut original = Side::original(&world).await;
    let mut put_back = original.clone();
    original.run(&[3]).await;
    let path = format!("backups/{}/manifest.json", id(3));
    let intact = world.bucket.lock().objects[&path].clone();
    world.bucket.lock().damage(&path, Damage::Truncated);
    put_back.run(&[4, 5]).await;
    world.bucket.lock().objects.insert(path, intact);
    put_back.run(&[6]).await;
    assert_eq!(world.restorable().await, (vec![3, 5, 6], 0));
    assert_eq!(put_back.forks().await, [(id(3), ForkCause::Unknown)]);
}

#[tokio::test]
async fn a_short_list_in_the_manifest_tells_an_old_fork_from_an_old_backup() {
    let world = World::new(0);
    let mut original = Side::original(&world).await;
    let mut copy = original.copy();
    let manual = BackupManifest { scheduled: false, ..original.prepare(3).await };
    world.backups.finish(&manual).await.unwrap();
    copy.run(&[4]).await;
    let _marker = world.backups.begin(&id(5), None, 0).await.unwrap();
    let slow = original.prepare(5).await;
    let census = original.census().await;
    for hour in 6..300 {
        original.own.add(&id(hour), "", &original.author, &census);
    }
    world.backups.finish(&slow).await.unwrap();
    let latest = original.prepare(300).await;
    world.backups.finish(&latest).await.unwrap();

    assert_eq!(latest.ancestry.unwrap().backups.len(), 100);
    assert!(!original.own.at("", original.author.clone()).lists(&id(6)));
    assert_eq!(original.forks().await, [(id(4), ForkCause::Copy)]);
    assert_eq!(rivals(&world, 300).await, [4]);
}

#[tokio::test]
async fn backups_that_overlap_or_return_from_a_mirror_are_not_rivals() {
    let world = World::new(0);
    let mut original = Side::original(&world).await;
    let mirror = world.bucket.lock().objects.clone();
    let slow = original.prepare(3).await;
    original.run(&[4, 5]).await;
    world.bucket.lock().objects.extend(mirror);
    let slow = BackupManifest { snapshots: world.upload(3).await.unwrap().snapshots, ..slow };
    world.backups.finish(&slow).await.unwrap();
    assert_eq!(world.restorable().await, (vec![1, 2, 3, 4, 5], 0));
    assert_eq!(rivals(&world, 5).await, [0; 0]);
    assert_eq!(rivals(&world, 3).await, [0; 0]);
    assert_eq!(original.forks().await, []);
}

#[tokio::test]
async fn a_recovery_forks_the_history_only_if_the_former_cluster_continues() {
    let world = World::new(0);
    let mut original = Side::original(&world).await;
    let mut recovered = original.recovered(4);
    // The survivor has missed this one.
    original.run(&[3]).await;
    recovered.run(&[6]).await;
    assert_eq!(rivals(&world, 6).await, [0; 0]);
    assert_eq!(recovered.forks().await, []);

    original.run(&[5]).await;
    assert_eq!(rivals(&world, 6).await, [5]);
    assert_eq!(rivals(&world, 5).await, [6]);
    assert_eq!(recovered.forks().await, [(id(5), ForkCause::Original)]);
    assert_eq!(original.forks().await, [(id(6), ForkCause::Recovered)]);

    original.recovered(7).run(&[8]).await;
    assert!(rivals(&world, 8).await.contains(&6));
}

#[tokio::test]
async fn a_restored_cluster_remains_a_fork_after_a_recovery_of_the_original() {
    let world = World::new(0);
    let original = Side::original(&world).await;
    let mut restored = original.copy();
    restored.author.cluster = ClusterId::new("test", 99);
    let origin = RestoredFrom { backup: id(2), cluster: world.cluster.clone(), ancestors: [].into() };
    let manifest = BackupManifest { restored_from: Some(origin), ..restored.prepare(3).await };
    world.backups.finish(&manifest).await.unwrap();
    assert_eq!(original.forks().await, [(id(3), ForkCause::Restored)]);
    assert_eq!(original.recovered(4).forks().await, [(id(3), ForkCause::Restored)]);
}

#[tokio::test]
async fn a_copy_with_a_newer_version_adopts_only_the_backups_from_before_the_fork() {
    let world = World::new(0);
    for hour in [1, 2, 3] {
        add_unlisted(&world, hour).await;
    }
    let author = Author { cluster: world.cluster.clone(), recoveries: 0, addresses: [].into() };
    let mut copy = Side { world: &world, own: OwnBackups::default(), author, former_fingerprints: Vec::new() };
    copy.own.adopt("", 2 * HOUR, []);
    copy.run(&[4, 5, 6]).await;
    assert_eq!(world.restorable().await, (vec![1, 2, 3, 5, 6], 0));
    assert_eq!(copy.forks().await, [(id(3), ForkCause::Unknown)]);
    add_unlisted(&world, 7).await;
    assert_eq!(rivals(&world, 7).await, [3, 6]);

    // The same backups are its own if an older leader of this cluster has created them.
    copy.own.adopt("", 7 * HOUR, []);
    copy.run(&[8]).await;
    assert_eq!(world.restorable().await, (vec![7, 8], 0));
}
