//! Backups of a cluster with a real metadata plane. The test answers in place of the leaders of its two partitions.

use std::sync::Arc;
use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_encryption::BackupKey;
use abide_metadata::{ClusterDocument, Document as _, Replication, Txn, Upgrade, keys};
use abide_partition_client::protocol::{Request, Response};
use abide_partition_client::{Leader, Leaders, LocalPartitions, PartitionClient, Responder};
use abide_rpc::proto::partition::{
    Begun, Empty, SnapshotReply, SnapshotRequest, snapshot_reply::Kind as Answer, snapshot_request::Kind as Ask,
};
use abide_rpc::proto::snapshots::backup_progress::Step;
use abide_rpc::{Fabric, FabricOptions, Identity};
use abide_snapshots::{
    Ancestry, Author, BackupManifest, Backups, Destination, NewSnapshot, OwnBackups, RepositoryError, StoreSettings,
};
use abide_types::{Epoch, Generation, Lsn, NodeId, PartitionId, Timestamp};
use bytes::Bytes;
use tokio::sync::{mpsc, watch};

use super::{BackupError, Order, back_up, plan_restore, recoveries};
use crate::snapshots::RestoreSource;
use crate::snapshots::tests::{Cluster, recovered_chain};

const ID: &str = "backup";
const FIRST: PartitionId = PartitionId(0);
const SECOND: PartitionId = PartitionId(1);

/// Passes the requests for leaders to the test.
struct Requests(mpsc::UnboundedSender<(PartitionId, Ask, Responder)>);

impl LocalPartitions for Requests {
    fn ask(&self, partition: PartitionId, request: Request, responder: Responder) {
        let Request::SnapshotRepository(SnapshotRequest { kind: Some(ask) }) = request else {
            panic!("a backup has sent {request:?}");
        };
        assert!(self.0.send((partition, ask, responder)).is_ok());
    }
}

fn client(requests: Requests) -> PartitionClient {
    let node = NodeId(1);
    let fabric = Fabric::new(Identity { fingerprint: 0, node, generation: Generation(1) }, FabricOptions::default());
    let leaders = Leaders::from_iter([FIRST, SECOND].map(|partition| (partition, Leader { node, epoch: Epoch(1) })));
    PartitionClient::new(fabric, watch::channel(leaders).1, Arc::new(requests), 2, Duration::from_mins(2))
}

fn destination(cluster: &Cluster) -> Destination {
    Destination::open(&cluster.url(), &StoreSettings::default()).unwrap()
}

fn key(digit: &str) -> Option<BackupKey> {
    BackupKey::new(&digit.repeat(64))
}

/// Stores an empty snapshot, and returns the reference with which its leader would answer.
async fn upload(cluster: &Cluster, partition: PartitionId) -> Bytes {
    let new = NewSnapshot { lsn: Lsn(1), epoch: Epoch(1), node: 1, partitions: 2, created_at: 0, files: Vec::new() };
    let stored = Backups::at(destination(cluster)).store(&cluster.id(), partition, new, &Arc::default()).await;
    serde_json::to_vec(&stored.unwrap().0).unwrap().into()
}

/// Runs the first attempt of an operator's backup. `intercept` sees each request, and can replace its usual answer.
async fn attempt(
    cluster: &Cluster,
    mut intercept: impl AsyncFnMut(PartitionId, &Ask) -> Option<Answer>,
) -> Result<BackupManifest, String> {
    let uploads = [upload(cluster, FIRST).await, upload(cluster, SECOND).await];
    let (sender, mut requests) = mpsc::unbounded_channel();
    let client = client(Requests(sender));
    let order = Order {
        id: ID.to_owned(),
        destination: destination(cluster),
        key: key("1"),
        is_scheduled: false,
        ancestry: Ancestry::default(),
    };
    let (progress, mut steps) = mpsc::channel(1);
    let mut backup = Box::pin(back_up(&cluster.metadata, &client, &order, &progress));
    loop {
        let (partition, ask, responder) = tokio::select! {
            biased;
            Some(request) = requests.recv() => request,
            Some(step) = steps.recv() => match step {
                Step::Doing(retry) => return Err(retry),
                _ => continue,
            },
            made = &mut backup => return made.map_err(|error| error.to_string()),
        };
        let usual = match ask {
            Ask::Hold(_) => Answer::Held(1),
            Ask::Cut(_) => Answer::Begun(Begun::default()),
            Ask::Ticket(_) => Answer::Done(uploads[usize::from(partition.0)].clone()),
            _ => Answer::Released(Empty {}),
        };
        let kind = intercept(partition, &ask).await.or(Some(usual));
        responder.answer(Response::SnapshotRepository(SnapshotReply { kind }));
    }
}

fn name(ask: &Ask) -> &'static str {
    match ask {
        Ask::Hold(_) => "hold",
        Ask::Cut(_) => "cut",
        Ask::Release(_) => "release",
        Ask::Ticket(_) => "ticket",
        other => panic!("a backup has sent {other:?}"),
    }
}

#[tokio::test]
async fn each_step_needs_the_previous_one_of_all_partitions() {
    let cluster = Cluster::start().await;
    for (failing, answer, expected) in [
        ("hold", Answer::Refused(String::new()), "hold hold release release"),
        ("cut", Answer::Refused(String::new()), "hold hold cut cut release release"),
        ("ticket", Answer::Failed(String::new()), "hold hold cut cut release release ticket ticket"),
    ] {
        let mut asked = Vec::new();
        let made = attempt(&cluster, async |partition, ask| {
            asked.push(name(ask));
            (partition == SECOND && name(ask) == failing).then(|| answer.clone())
        });
        assert!(made.await.unwrap_err().starts_with("retrying: partition 1"));
        assert_eq!(asked.join(" "), expected);
    }
    assert!(Backups::at(destination(&cluster)).list().await.unwrap().is_empty());
}

#[tokio::test]
async fn two_backups_do_not_share_a_hold() {
    let cluster = Cluster::start().await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let made = attempt(&cluster, async |partition, ask| {
            if let (FIRST, Ask::Hold(hold)) = (partition, ask) {
                ids.push(hold.id);
            }
            None
        });
        made.await.unwrap();
        std::fs::remove_dir_all(cluster.directory.path().join("backups")).unwrap();
    }
    assert_ne!(ids[0], ids[1]);
}

#[tokio::test]
async fn a_backup_is_valid_if_its_uploads_end_in_another_order() {
    let cluster = Cluster::start().await;
    let mut delay = Some(Answer::Running(Empty {}));
    let made = attempt(&cluster, async |partition, ask| delay.take_if(|_| partition == FIRST && name(ask) == "ticket"));
    let manifest = made.await.unwrap();
    assert_eq!(Backups::at(destination(&cluster)).get(None).await.unwrap().manifest.unwrap(), manifest);
}

#[tokio::test]
async fn a_schedule_can_delete_nothing_of_an_operators_backup() {
    let cluster = Cluster::start().await;
    let backups = Backups::at(destination(&cluster));
    let mut own = OwnBackups::default();
    own.adopt("", 0, [ID.to_owned()]);
    let known = own.at("", Author { cluster: cluster.id(), recoveries: 0, addresses: [].into() });
    let made = attempt(&cluster, async |_, _| {
        backups.abandon(&known).await.unwrap();
        backups.abandon_unlisted(&cluster.id(), None).await.unwrap();
        let deleted = backups.delete("other", Timestamp::from_system(abide_clock::time_of_day()).0).await;
        assert!(matches!(deleted, Err(RepositoryError::Busy { .. })), "{deleted:?}");
        None
    });
    assert!(!made.await.unwrap().scheduled);
}

#[tokio::test]
async fn a_backup_has_the_documents_from_after_its_cuts_and_the_recoveries_from_before() {
    let cluster = Cluster::start().await;
    let marks = [(Epoch(2), Lsn(1)), (Epoch(3), Lsn(1))];
    cluster.commit(Txn::new().put(keys::log(FIRST), recovered_chain(&marks))).await;
    let change = || Txn::new().put(keys::LIMITS, "new").put(keys::log(SECOND), recovered_chain(&marks[..1]));
    let made = attempt(&cluster, async |partition, ask| {
        if partition == SECOND && name(ask) == "cut" {
            cluster.commit(change()).await;
        }
        None
    });
    let manifest = made.await.unwrap();
    assert!(manifest.documents.iter().any(|document| document.key == keys::LIMITS && document.value == "new"));
    assert_eq!((manifest.recoveries, recoveries(&cluster.metadata.view())), (2, 3));
}

#[tokio::test]
async fn a_restore_has_the_checkpoints_of_subscriptions_from_before_the_cuts() {
    let cluster = Cluster::start().await;
    let name = format!("{}/sub/0", keys::SUBSCRIPTION_CHECKPOINTS);
    cluster.commit(Txn::new().put(&name, "before")).await;
    let made = attempt(&cluster, async |partition, ask| {
        if partition == SECOND && matches!(ask, Ask::Cut(_)) {
            cluster.commit(Txn::new().put(&name, "after")).await;
        }
        None
    });
    let plan = plan_restore(&cluster.url(), made.await.unwrap(), None).unwrap();
    assert!(plan.documents.iter().any(|document| document.key == name && document.value == "before"));
}

#[tokio::test]
async fn a_backup_fails_if_its_documents_cannot_be_read() {
    let cluster = Cluster::start().await;
    cluster.server.shutdown().await;
    let _clock = Simulated::begin();
    let made = attempt(&cluster, async |partition, ask| {
        if partition == SECOND && name(ask) == "release" {
            tokio::spawn(skip_waits());
        }
        None
    });
    let error = made.await.unwrap_err();
    assert!(error.starts_with("cannot read document"), "{error}");
}

/// Moves the simulated clock whenever the other tasks have had time to run.
async fn skip_waits() {
    loop {
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
        simulated::advance();
    }
}

#[tokio::test]
async fn a_backup_fails_if_its_manifest_cannot_be_written() {
    let cluster = Cluster::start().await;
    std::fs::write(cluster.directory.path().join("backups"), "").unwrap();
    let error = attempt(&cluster, async |_, _| None).await.unwrap_err();
    assert!(error.ends_with("manifest.json"), "{error}");
}

#[tokio::test]
async fn a_restore_with_another_key_is_refused() {
    let cluster = Cluster::start().await;
    cluster.commit(Txn::new().put(keys::HEADER_KEY, "secret")).await;
    let manifest = attempt(&cluster, async |_, _| None).await.unwrap();
    let plan = |digit| plan_restore(&cluster.url(), manifest.clone(), key(digit).as_ref());
    assert!(plan("1").unwrap().documents.iter().any(|document| document.value == "secret"));
    assert!(matches!(plan("2"), Err(BackupError::Document { .. })));
}

#[tokio::test]
async fn a_restore_has_the_settings_and_the_secrets_of_its_cluster() {
    let cluster = Cluster::start().await;
    let replication = Replication { replicas: 5, write_quorum: 4, zones: 3, regions: 2 };
    let mut settings = ClusterDocument::clone(cluster.metadata.view().cluster.as_ref().unwrap());
    settings.replication = replication;
    let names = [keys::MANY_SERVICE_KEYS, keys::SCHEMA, keys::LIMITS, keys::ACCESS, keys::HEADER_KEY];
    cluster.commit(names.into_iter().fold(Txn::new().replace(&settings), |txn, name| txn.put(name, name))).await;

    let manifest = attempt(&cluster, async |_, _| None).await.unwrap();
    let plan = plan_restore(&cluster.url(), manifest.clone(), key("1").as_ref()).unwrap();
    assert_eq!((plan.replicas, plan.write_quorum, plan.zones, plan.regions), (5, 4, 3, 2));
    let restored = |name: &str| plan.documents.iter().find(|document| document.key == name).expect(name).value.clone();
    for name in names {
        assert_eq!(restored(name), name);
    }
    assert_eq!(restored(keys::UPGRADE), Upgrade::of_restored(&settings).to_bytes());
    for found in manifest.snapshots {
        let origin = restored(&keys::origin(PartitionId(found.partition)));
        let origin: RestoreSource = serde_json::from_slice(&origin).unwrap();
        assert_eq!((origin.url, origin.cluster, origin.snapshot), (cluster.url(), cluster.id(), found.snapshot));
    }
}

#[tokio::test]
async fn a_restore_knows_all_clusters_before_that_of_its_backup() {
    let cluster = Cluster::start().await;
    let mut manifest = attempt(&cluster, async |_, _| None).await.unwrap();
    let key = keys::origin(PartitionId(0));
    let mut ancestors = Vec::new();
    for (fingerprint, former) in [("a", None), ("c", Some("b")), ("d", None)] {
        manifest.cluster.fingerprint = fingerprint.to_owned();
        manifest.former_fingerprints = former.map(str::to_owned).into_iter().collect();
        let plan = plan_restore(&cluster.url(), manifest, None).unwrap();
        let origin = plan.documents.into_iter().find(|document| document.key == key).unwrap().value;
        ancestors.push(Vec::from_iter(serde_json::from_slice::<RestoreSource>(&origin).unwrap().ancestors).concat());
        cluster.commit(Txn::new().put(&key, origin)).await;
        // Each attempt has the same ID.
        std::fs::remove_dir_all(cluster.directory.path().join("backups")).unwrap();
        manifest = attempt(&cluster, async |_, _| None).await.unwrap();
    }
    assert_eq!(ancestors, ["", "ab", "abc"]);
}

#[tokio::test]
async fn a_backup_fails_if_this_node_does_not_find_the_uploads() {
    let cluster = Cluster::start().await;
    let made = attempt(&cluster, async |partition, ask| {
        if partition == SECOND && name(ask) == "ticket" {
            std::fs::remove_dir_all(cluster.directory.path().join("backup-data")).unwrap();
        }
        None
    });
    let error = made.await.unwrap_err();
    assert!(error.starts_with("the backup is incomplete"), "{error}");
}
