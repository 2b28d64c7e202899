//! Which backups a run deletes. The simulation tests when runs begin and stop.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;

use abide_clock::simulated::{self, Simulated};
use abide_metadata::{
    ClusterDocument, Document as _, MetadataOptions, MetadataServer, NodeDescription, PartitionEntry, PartitionTable,
    ProvisionSettings, keys,
};
use abide_node_status::backup_schedule::Outcome;
use abide_node_status::log_filter::LogFilter;
use abide_processor::SnapshotOptions;
use abide_snapshots::{BackupManifest, ClusterId, ForkCause};
use abide_types::{PartitionId, Role, Timestamp};
use futures::future::BoxFuture;

use super::*;
use crate::backups::lease::LEASE;
use crate::backups::tests::Archive;

const RUN: &str = "run";

/// A node that has claimed a run. Its schedule keeps one backup, knows those from the milliseconds 1 and 2, and needs no
/// new one.
struct Node {
    state: NodeState,
    metadata: Metadata,
    repository: Arc<SnapshotRepository>,
    cluster: ClusterId,
    /// Reserves the address of the node.
    _port: TcpListener,
    archive: Archive,
}

impl Node {
    async fn start() -> Self {
        let archive = Archive::new();
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let description = NodeDescription {
            cluster_name: "test".to_owned(),
            name: "node1".to_owned(),
            address: port.local_addr().unwrap().to_string(),
            ingress_address: None,
            admin_address: None,
            roles: Role::ALL.to_vec(),
            location: String::new(),
        };
        let options =
            MetadataOptions { auto_provision: Some(ProvisionSettings::default()), ..MetadataOptions::default() };
        let server =
            MetadataServer::start(&archive.directory.path().join("metadata"), description, options).await.unwrap();
        let (metadata, joined) = server.join().await.unwrap();
        let cluster = ClusterId::new("test", joined.fingerprint);
        archive.add(&cluster, 1).await;
        let last = archive.add(&cluster, 2).await;
        let options =
            SnapshotOptions { staging: archive.directory.path().join("staging"), ..SnapshotOptions::default() };
        let repository = SnapshotRepository::open(options).unwrap();
        let filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
        let state = NodeState::new(Arc::default(), None, Vec::new(), filter, Default::default(), "test");
        state.server.get_or_init(|| server);
        let node = Self { state, metadata, repository, cluster, _port: port, archive };
        let claim = |schedule: &mut Schedule| {
            schedule.set(Some(node.settings()), Timestamp(2));
            schedule.last_id.clone_from(&last);
            schedule.begin(RUN, &node.archive.url);
            Ok(true)
        };
        commit::change(&node.metadata, claim).await.unwrap();
        node
    }

    fn settings(&self) -> Settings {
        Settings { url: self.archive.url.clone(), every_ms: 2 * now().0, keep: 1 }
    }

    async fn set(&self, settings: Option<Settings>) {
        assert!(self.lease(RUN).change(|schedule| schedule.settings.clone_from(&settings)).await);
    }

    async fn recover_log(&self) {
        let mut table = PartitionTable::clone(&self.metadata.view().partition_table);
        table.partitions.insert(PartitionId(0), PartitionEntry::default());
        let chain = r#"{"segments": [], "salvaged": [{"epoch": 2, "at": 1}]}"#;
        let txn = Txn::new().replace(&table).put(keys::log(PartitionId(0)), chain);
        assert!(commit::commit(&self.metadata, txn).await.unwrap());
    }

    fn runner(&self) -> Runner<'_> {
        Runner { state: &self.state, metadata: &self.metadata, repository: &self.repository }
    }

    fn lease<'a>(&'a self, id: &'a str) -> Lease<'a> {
        Lease { metadata: &self.metadata, id }
    }

    fn schedule(&self) -> Schedule {
        Schedule::of(&self.metadata.view()).unwrap()
    }

    async fn run(&self, id: &str) -> Outcome {
        self.run_with(id, &self.schedule()).await
    }

    async fn run_with(&self, id: &str, schedule: &Schedule) -> Outcome {
        let Self { state, repository, .. } = self;
        let settings = &self.settings();
        let run = Run { state, repository, lease: self.lease(id), schedule, settings, abandoned: None };
        run.carry_out().boxed().await
    }

    /// Runs `change` while a run checks the backups. The check waits for a manifest that is a named pipe.
    async fn run_during(&self, change: impl Future<Output = ()>) {
        // The manifest of a listed backup is read only by the check.
        let add = |list: &mut list::List| {
            list.own.adopt(&self.archive.url, 0, [Archive::id(0)]);
            Ok(true)
        };
        commit::change(&self.metadata, add).await.unwrap();
        let pipe = self.manifest(0);
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let changed = async {
            let _writer = tokio::fs::File::create(&pipe).await.unwrap();
            fs::remove_file(&pipe).unwrap();
            change.await;
        };
        let (outcome, ()) = tokio::join!(self.run(RUN), changed);
        assert_eq!(outcome.failure, None);
    }

    /// Commits on the thread of the metadata server, which keeps the real clock.
    async fn commit(&self, txn: Txn) {
        let metadata = self.metadata.clone();
        let committed = tokio::spawn(async move { commit::commit(&metadata, txn).await.unwrap() });
        assert!(committed.await.unwrap());
    }

    /// Advances the simulated clock by 20 checks of the schedule. Returns the run that has the claim then.
    async fn claim_after_checks(&self, following: &mut BoxFuture<'_, ()>) -> Option<String> {
        for _ in 0..20 {
            // A new claim gets the time of one read.
            let metadata = self.metadata.clone();
            let read = tokio::spawn(async move { metadata.read(keys::BACKUPS).await.is_ok() });
            tokio::select! {
                biased;
                () = &mut *following => unreachable!("a node follows its schedule until it stops"),
                _ = read => {}
            }
            simulated::advance();
        }
        self.schedule().claim.map(|claim| claim.id)
    }

    /// Adds a backup whose manifest fails to be read, because it is a link to a folder. Returns the link.
    fn add_unreadable(&self, at: u64) -> PathBuf {
        let manifest = self.manifest(at);
        std::os::unix::fs::symlink(".", &manifest).unwrap();
        manifest
    }

    /// Creates the folder of a backup, and returns the path of its manifest.
    fn manifest(&self, at: u64) -> PathBuf {
        let folder = self.archive.directory.path().join("backups").join(Archive::id(at));
        fs::create_dir_all(&folder).unwrap();
        folder.join("manifest.json")
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_run_follows_a_schedule_that_changes_during_its_check() {
    let node = Node::start().await;
    let longer = Settings { keep: 2, ..node.settings() };
    let moved = Settings { url: format!("{}/other", node.archive.url), ..node.settings() };
    for settings in [Some(longer), Some(moved), None] {
        node.run_during(node.set(settings)).await;
        assert_eq!(node.archive.times().await, [1, 2]);
    }
    node.run_during(node.set(Some(node.settings()))).await;
    assert_eq!(node.archive.times().await, [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_during_or_before_the_check_keeps_all_earlier_backups() {
    let node = Node::start().await;
    node.run_during(node.recover_log()).await;
    assert_eq!(node.run(RUN).await.failure, None);
    assert_eq!(node.archive.times().await, [1, 2]);
}

#[tokio::test]
async fn a_run_keeps_and_reports_a_backup_that_it_does_not_know() {
    let node = Node::start().await;
    let unknown = node.archive.add(&node.cluster, 4).await;
    for _ in 0..2 {
        let outcome = node.run(RUN).await;
        let finish = |schedule: &mut Schedule| {
            schedule.finish(now(), &outcome);
            schedule.begin(RUN, &node.archive.url);
        };
        assert!(node.lease(RUN).change(finish).await);
        assert_eq!(node.schedule().status(now()).unwrap().forked_id, unknown);
        assert_eq!(node.archive.times().await, [1, 2, 4]);
    }
}

#[tokio::test]
async fn a_run_removes_the_marker_of_an_older_version_only_without_a_fork() {
    let node = Node::start().await;
    let marks = node.archive.directory.path().join("backup-marks");
    let marker = marks.join(format!("making-1-schedule-{}.json", node.cluster.fingerprint));
    let mut schedule = node.schedule();
    schedule.failure = "the last run has failed".to_owned();
    for is_forked in [false, true] {
        fs::create_dir_all(&marks).unwrap();
        fs::write(&marker, "").unwrap();
        node.run_with(RUN, &schedule).await;
        assert_eq!(marker.exists(), is_forked);
        node.archive.add(&node.cluster, 4 + u64::from(is_forked)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_leader_notes_a_recovery_without_a_run_and_then_knows_the_backups_of_the_former_cluster() {
    let node = Node::start().await;
    let original = ClusterId::new("test", 7);
    let mut settings = ClusterDocument::clone(node.metadata.view().cluster.as_ref().unwrap());
    settings.former_fingerprints.push(original.fingerprint.clone());
    node.commit(Txn::new().replace(&settings).put(keys::PAUSED, "{}")).await;
    let runner = node.runner();
    let mut views = node.metadata.watch();
    tokio::select! {
        () = runner.follow().boxed() => unreachable!("a node follows its schedule until it stops"),
        noted = views.wait_for(|view| view.raw(list::List::KEY).is_some()) => drop(noted.unwrap()),
    }
    let id = node.archive.add(&original, 3).await;
    let missed = node.archive.backups.get(Some(&id)).await.unwrap().manifest.unwrap();
    let known = list::known(&node.metadata.view(), &node.archive.url).unwrap();
    assert_eq!(known.fork(&missed), None);
    let later = BackupManifest { created_at: now().0 + 1, ..missed };
    assert_eq!(known.fork(&later), Some(ForkCause::Replaced));
}

#[tokio::test]
async fn a_run_fails_if_its_own_backup_is_damaged_or_another_one_is_unreadable() {
    let node = Node::start().await;
    fs::write(node.manifest(2), "{").unwrap();
    assert_eq!(node.run(RUN).await.failure, None);
    assert!(node.run(&Archive::id(2)).await.failure.unwrap().starts_with("cannot verify"));
    node.add_unreadable(0);
    assert!(node.run(RUN).await.failure.unwrap().starts_with("cannot verify"));
}

#[tokio::test]
async fn only_the_run_with_the_claim_changes_the_schedule() {
    let node = Node::start().await;
    for (id, has_claim) in [("former", false), (RUN, true)] {
        assert_eq!(node.lease(id).change(|schedule| schedule.claim = None).await, has_claim);
        assert_eq!(node.schedule().claim.is_none(), has_claim);
    }
}

#[tokio::test]
async fn a_run_keeps_the_last_backup_even_if_a_wrong_clock_makes_it_look_old() {
    let node = Node::start().await;
    assert!(node.lease(RUN).change(|schedule| schedule.last_id = Archive::id(1)).await);
    assert_eq!(node.run(RUN).await.failure, None);
    assert_eq!(node.archive.times().await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_run_begins_while_another_one_renews_its_claim_or_the_cluster_is_paused() {
    let node = Node::start().await;
    let _clock = Simulated::begin();
    let runner = node.runner();
    let mut following = runner.follow().boxed();
    assert_eq!(node.claim_after_checks(&mut following).await.as_deref(), Some(RUN));

    let mut renewed = node.schedule();
    renewed.claim.as_mut().unwrap().renewals += 1;
    node.commit(Txn::new().replace(&renewed)).await;
    assert_eq!(node.claim_after_checks(&mut following).await.as_deref(), Some(RUN));

    node.commit(Txn::new().put(keys::PAUSED, "{}")).await;
    assert_eq!(node.claim_after_checks(&mut following).await.as_deref(), Some(RUN));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_run_that_cannot_renew_its_claim_stops_with_its_lease() {
    let node = Node::start().await;
    let _clock = Simulated::begin();
    let begun = abide_clock::now();
    let mut keeping = node.lease("former").keep(begun).boxed();
    while futures::poll!(&mut keeping).is_pending() {
        assert!(abide_clock::now() <= begun + LEASE);
        assert!(simulated::advance());
    }
}
