//! When a former store is offered to replicas, used again, set aside or deleted.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_log::LogChain;
use abide_partition_client::protocol::{Request, Response};
use abide_partition_client::{Leader, LocalPartitions, PartitionClient, Responder};
use abide_partition_store::{ASIDE_FOLDER, Exported};
use abide_rpc::Service;
use abide_rpc::proto::partition::request::Kind::{AcceptFormerStore, RejectFormerStore};
use abide_rpc::proto::partition::snapshot_reply::Kind as Answer;
use abide_rpc::proto::partition::snapshot_request::Kind as Ask;
use abide_rpc::proto::partition::{self as wire, Author, ReplicaDisk, SnapshotReply, TrimState};
use abide_state_machine::proto::{AnnounceLeader, Batch, Command, command::Kind};
use abide_state_machine::{StateMachine, VERSION};
use abide_types::{Epoch, Lsn, PartitionId};
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::disposal::{Decision, dispose};
use super::{Doubt, Fate, keep};
use crate::node::former_stores::{FormerStore, FormerStores, History};
use crate::test_node::{Disk, OWN, PARTITION, TestNode, chain, invert_byte, nodes, pass, recovered, write};

/// The last record of the former store, and the announcement of the leader that wrote it.
const LAST: Lsn = Lsn(5);
const AUTHOR: Author = Author { lsn: 1, at: 1000 };

/// What the present leader answers. It fails the questions whose answer is `None`.
struct Answers {
    log: Option<TrimState>,
    lineage: Option<Vec<Author>>,
}

struct TestLeader(Mutex<Answers>);

impl LocalPartitions for TestLeader {
    fn ask(&self, _: PartitionId, request: Request, responder: Responder) {
        let Request::SnapshotRepository(request) = request else { panic!("unexpected request") };
        let answers = self.0.lock();
        let kind = match request.kind {
            Some(Ask::Trim(trim)) if trim.dry_run => answers.log.clone().map(Answer::Trim),
            Some(Ask::AuthorOf(lsn)) => answers.lineage.as_ref().map(|lineage| {
                let author = lineage.iter().rfind(|author| author.lsn <= lsn);
                author.map_or(Answer::Refused("unknown".to_owned()), |author| Answer::Author(*author))
            }),
            other => panic!("{other:?} changes the partition"),
        };
        responder.answer(Response::SnapshotRepository(SnapshotReply { kind }));
    }
}

/// A node whose partition has moved to the nodes 2 and 3. At first, both have the records before their segment on disk,
/// and their leader does not know who wrote [`LAST`].
struct Moved {
    node: TestNode,
    disk: Disk,
    leader: Arc<TestLeader>,
    custody: JoinHandle<Fate>,
}

fn moved_log() -> LogChain {
    chain(&[(1, &[1, 2]), (10, &[2, 3])])
}

fn on_disk(node: u32, durable: u64) -> ReplicaDisk {
    ReplicaDisk { node, durable, in_reach: true }
}

impl Moved {
    fn new(history: History) -> Self {
        let disk = Disk::new();
        let mut store = disk.store();
        let announcement = AnnounceLeader { epoch: 1, state_machine_version: VERSION, ..Default::default() };
        let commands = vec![Command { kind: Some(Kind::AnnounceLeader(announcement)) }];
        let batch = Batch { at: AUTHOR.at, commands, ..Batch::default() };
        StateMachine::new(PARTITION, 1).apply(&mut store, Lsn(AUTHOR.lsn), batch).unwrap();
        write(&mut store, LAST, "own");
        store.spill().unwrap();
        drop(store);
        Self::on(disk, history)
    }

    /// The custody begins with the first call of [`Self::fate`].
    fn on(disk: Disk, history: History) -> Self {
        let node = TestNode::new();
        node.set_chain(moved_log());
        node.place(|entry| entry.replicas = nodes(&[2, 3]));
        let log = TrimState { possible: 10, disks: vec![on_disk(2, 9), on_disk(3, 9)], ..TrimState::default() };
        let leader = Arc::new(TestLeader(Mutex::new(Answers { log: Some(log), lineage: Some(Vec::new()) })));
        let context = node.context.clone();
        let stores = disk.stores.clone();
        let local = leader.clone();
        let custody = tokio::spawn(async move {
            // The client passes the requests for its own node to `local`.
            let leaders = [(PARTITION, Leader { node: OWN, epoch: Epoch(2) })];
            let (_sender, leaders) = watch::channel(leaders.into_iter().collect());
            let client = PartitionClient::new(context.fabric.clone(), leaders, local, 1, context.options.give_up_after);
            keep(&context, &client, &stores, PARTITION, history).await
        });
        Self { node, disk, leader, custody }
    }

    fn answers(&self) -> MutexGuard<'_, Answers> {
        self.leader.0.lock()
    }

    fn report(&self, disks: &[ReplicaDisk]) {
        self.answers().log.as_mut().unwrap().disks = disks.to_vec();
    }

    fn return_as_learner(&self) {
        self.node.place(|entry| entry.next = nodes(&[1, 2]));
    }

    /// Sends the decision of a recovery to the node. Returns whether the node has accepted it.
    async fn decide(&self, decision: wire::request::Kind) -> bool {
        let request = wire::Request { partition: PARTITION.0.into(), kind: Some(decision) }.encode_to_vec();
        self.node.context.fabric.call(OWN, Service::Partition, request.into(), Duration::from_secs(1)).await.is_ok()
    }

    fn listed(&self) -> &FormerStores {
        &self.node.context.inbox.former_stores
    }

    /// Whether replicas may copy the store.
    fn is_offered(&self) -> bool {
        let is_offered = self.listed().source(PARTITION).is_some();
        assert_eq!(self.listed().list().iter().any(|store| store.is_proven), is_offered);
        is_offered
    }

    fn is_in_doubt(&self) -> bool {
        Doubt::about(&self.disk.stores, PARTITION).is_noted()
    }

    /// The fate after a minute, if there is one. Checks that the disk agrees with it.
    async fn fate(&mut self) -> Option<Fate> {
        let fate = self.fate_of_damaged_store().await;
        let aside = self.folders_aside().into_iter().map(|folder| Exported::open(&folder, PARTITION).unwrap());
        assert_eq!(aside.map(|store| store.applied()).max(), (fate == Some(Fate::SetAside)).then_some(LAST));
        fate
    }

    /// Like [`Self::fate`], but does not open the store that was set aside.
    async fn fate_of_damaged_store(&mut self) -> Option<Fate> {
        pass(Duration::from_secs(60)).await;
        let fate = if self.custody.is_finished() { Some((&mut self.custody).await.unwrap()) } else { None };
        let is_stored = self.disk.stores.contains(PARTITION);
        assert_eq!(is_stored, matches!(fate, None | Some(Fate::Reuse)), "{fate:?}");
        if fate.is_some() {
            assert!(!self.is_offered());
            assert!(!self.is_in_doubt());
        }
        fate
    }

    fn folders_aside(&self) -> Vec<PathBuf> {
        let folders = fs::read_dir(self.disk.dir.path().join(ASIDE_FOLDER)).into_iter().flatten();
        folders.map(|folder| folder.unwrap().path()).collect()
    }

    /// Waits until the store is set aside, and returns the path that its `file` has then.
    async fn until_set_aside(&mut self, file: &Path) -> PathBuf {
        assert_eq!(self.fate_of_damaged_store().await, Some(Fate::SetAside));
        let [folder] = &self.folders_aside()[..] else { panic!("{:?}", self.folders_aside()) };
        folder.join(file.file_name().unwrap())
    }
}

#[tokio::test]
async fn a_proven_store_stays_until_each_voter_reports_its_last_record_on_disk() {
    let mut moved = Moved::new(History::Prefix);
    let silent = ReplicaDisk { in_reach: false, ..on_disk(3, 5) };
    for other in [on_disk(3, 4), silent, on_disk(4, 5)] {
        moved.report(&[on_disk(2, 5), other]);
        assert_eq!(moved.fate().await, None, "{other:?}");
        assert!(moved.is_offered());
    }
    moved.report(&[on_disk(2, 5), on_disk(3, 5)]);
    assert_eq!(moved.fate().await, Some(Fate::Delete));
}

#[tokio::test]
async fn the_voters_of_the_table_and_of_the_uncached_chain_all_count() {
    let mut moved = Moved::new(History::Prefix);
    moved.node.place(|entry| entry.replicas = nodes(&[2, 4]));
    assert_eq!(moved.fate().await, None);
    moved.node.place(|entry| entry.replicas = nodes(&[2, 3]));
    *moved.node.chains.stored.lock() = chain(&[(1, &[1, 2]), (10, &[2, 4])]);
    assert_eq!(moved.fate().await, None);
    moved.report(&[on_disk(2, 5), on_disk(3, 5), on_disk(4, 5)]);
    assert_eq!(moved.fate().await, Some(Fate::Delete));
}

#[tokio::test]
async fn a_store_stays_while_the_leader_is_silent_or_deposed() {
    let mut moved = Moved::new(History::Prefix);
    let log = moved.answers().log.take().unwrap();
    assert_eq!(moved.fate().await, None);
    moved.answers().log = Some(TrimState { possible: 9, ..log.clone() });
    assert_eq!(moved.fate().await, None);
    *moved.answers() = Answers { log: Some(log), lineage: None };
    assert_eq!(moved.fate().await, None);
    moved.answers().lineage = Some(vec![AUTHOR]);
    assert_eq!(moved.fate().await, Some(Fate::Delete));
}

#[tokio::test]
async fn a_store_without_proof_is_set_aside_when_the_voters_have_all_earlier_segments() {
    let mut moved = Moved::new(History::Unknown);
    moved.report(&[on_disk(2, 9), on_disk(3, 8)]);
    assert_eq!(moved.fate().await, None);
    assert!(moved.is_in_doubt());
    assert!(!moved.is_offered());
    moved.report(&[on_disk(2, 9), on_disk(3, 9)]);
    assert_eq!(moved.fate().await, Some(Fate::SetAside));
}

#[tokio::test]
async fn only_the_same_author_of_the_last_record_proves_a_store() {
    let mut moved = Moved::new(History::Unknown);
    moved.report(&[]);
    let successor = |lsn| Author { lsn, at: 2000 };
    for lineage in [vec![Author { at: 999, ..AUTHOR }], vec![Author { lsn: 2, ..AUTHOR }], vec![AUTHOR, successor(5)]] {
        moved.answers().lineage = Some(lineage);
        assert_eq!(moved.fate().await, None);
        assert!(!moved.is_offered());
        assert_eq!(moved.listed().list(), []);
    }
    moved.answers().lineage = Some(vec![AUTHOR, successor(6)]);
    assert_eq!(moved.fate().await, None);
    assert!(moved.is_offered());
}

#[tokio::test]
async fn a_recovery_that_the_cache_lacks_withdraws_the_proof_if_it_discards_the_last_record() {
    for (at, fate) in [(LAST, Fate::SetAside), (LAST.next(), Fate::Delete)] {
        let mut moved = Moved::new(History::Prefix);
        moved.answers().lineage = Some(vec![AUTHOR]);
        *moved.node.chains.stored.lock() = recovered(&moved_log(), at);
        assert_eq!(moved.fate().await, Some(fate));
    }
}

#[tokio::test]
async fn a_store_that_has_followed_a_recovery_keeps_its_proof_and_is_listed_with_its_epochs() {
    let mut moved = Moved::new(History::Prefix);
    let applied = LAST.next();
    let last_recovery = Epoch(3);
    let mut store = moved.disk.store();
    store.set_history(last_recovery);
    store.set_applied(applied);
    store.spill().unwrap();
    drop(store);
    moved.node.set_chain(recovered(&moved_log(), applied));
    moved.report(&[]);

    assert_eq!(moved.fate().await, None);
    let expected = FormerStore { partition: PARTITION, applied, is_proven: true, epoch: Epoch(1), last_recovery };
    assert_eq!(moved.listed().list(), [expected]);
}

#[tokio::test]
async fn a_partition_that_returns_uses_its_store_only_with_proof() {
    for (lineage, fate) in [(vec![AUTHOR], Fate::Reuse), (Vec::new(), Fate::SetAside)] {
        let mut moved = Moved::new(History::Unknown);
        moved.return_as_learner();
        let log = moved.answers().log.take();
        assert_eq!(moved.fate().await, None);
        *moved.answers() = Answers { log, lineage: Some(lineage) };
        assert_eq!(moved.fate().await, Some(fate));
    }
}

#[tokio::test]
async fn an_operator_decides_only_on_the_store_that_the_plan_has_shown() {
    for (decision, fate) in [AcceptFormerStore, RejectFormerStore].into_iter().zip([Fate::Reuse, Fate::SetAside]) {
        let mut moved = Moved::new(History::Unknown);
        moved.return_as_learner();
        moved.answers().log = None;
        assert_eq!(moved.fate().await, None);
        assert!(!moved.decide(decision(LAST.previous().0)).await);
        assert!(!moved.decide(decision(LAST.next().0)).await);
        assert_eq!(moved.fate().await, None);
        assert!(moved.decide(decision(LAST.0)).await);
        assert_eq!(moved.fate().await, Some(fate));
    }
}

#[tokio::test]
async fn the_log_proves_a_store_without_a_leader_unless_an_operator_has_rejected_it() {
    let mut moved = Moved::new(History::Unknown);
    moved.answers().log = None;
    moved.node.set_chain(chain(&[(1, &[1]), (10, &[2, 3])]));
    moved.node.log.store(Epoch(1), 1..10, Lsn(10));
    assert_eq!(moved.fate().await, None);
    assert!(moved.is_offered());
    assert!(moved.decide(RejectFormerStore(LAST.0)).await);
    assert_eq!(moved.fate().await, None);
    assert!(!moved.is_offered());
}

#[tokio::test]
async fn a_store_that_loses_its_proof_is_still_in_doubt_after_a_restart() {
    let mut moved = Moved::new(History::Prefix);
    moved.report(&[]);
    assert_eq!(moved.fate().await, None);
    assert!(!moved.is_in_doubt());
    moved.answers().lineage = Some(vec![Author { at: 999, ..AUTHOR }]);
    assert_eq!(moved.fate().await, None);
    assert!(moved.is_in_doubt());
}

#[tokio::test]
async fn a_store_stays_in_the_database_while_it_cannot_be_set_aside() {
    let mut moved = Moved::new(History::Unknown);
    let obstacle = moved.disk.dir.path().join(ASIDE_FOLDER);
    fs::write(&obstacle, "not a folder").unwrap();
    assert_eq!(moved.fate().await, None);
    fs::remove_file(obstacle).unwrap();
    assert_eq!(moved.fate().await, Some(Fate::SetAside));
}

#[tokio::test]
async fn a_store_whose_rebuild_was_interrupted_does_not_count_as_empty() {
    let mut moved = Moved::new(History::Prefix);
    let mut store = moved.disk.store();
    store.begin_load().unwrap();
    store.finish_load(Lsn(20), Epoch(0)).unwrap();
    drop(store);
    assert_eq!(moved.fate().await, None);
    assert_eq!(moved.listed().list()[0].applied, Lsn(20));
}

#[tokio::test]
async fn a_store_without_a_position_stays_until_the_voters_have_all_earlier_segments() {
    let mut moved = Moved::on(Disk::with_lost_position(), History::Prefix);
    moved.report(&[on_disk(2, 9), on_disk(3, 8)]);
    assert_eq!(moved.fate().await, None);
    moved.report(&[on_disk(2, 9), on_disk(3, 9)]);
    assert_eq!(moved.fate().await, Some(Fate::Delete));
}

#[tokio::test]
async fn a_store_without_a_position_or_proof_is_set_aside_with_all_its_data() {
    let mut moved = Moved::on(Disk::with_lost_position(), History::Unknown);
    let file = moved.disk.file("sst");
    moved.report(&[on_disk(2, 9), on_disk(3, 8)]);
    assert_eq!(moved.fate().await, None);
    moved.report(&[on_disk(2, 9), on_disk(3, 9)]);
    let kept = moved.until_set_aside(&file).await;

    invert_byte(&kept, 4);
    let mut repaired = Exported::open(kept.parent().unwrap(), PARTITION).unwrap();
    assert_eq!(repaired.applied(), LAST);
    assert_eq!(repaired.next_rows(100).unwrap(), [("own".into(), "".into())]);
}

#[tokio::test]
async fn a_store_that_lacks_a_file_is_set_aside_with_its_other_files() {
    let disk = Disk::with_damaged_value();
    let table = disk.file("sst");
    let bytes = fs::read(&table).unwrap();
    fs::remove_file(disk.file("blob")).unwrap();
    let mut moved = Moved::on(disk, History::Unknown);
    assert_eq!(fs::read(moved.until_set_aside(&table).await).unwrap(), bytes);
}

#[tokio::test]
async fn a_damaged_replacement_is_not_offered_and_is_set_aside() {
    for offset in [4, 6_000] {
        let mut moved = Moved::on(Disk::with_damaged_replacement(offset), History::Unknown);
        let table = moved.disk.file("sst");
        let bytes = fs::read(&table).unwrap();
        moved.report(&[]);
        assert_eq!(moved.fate().await, None);
        assert_eq!(moved.listed().list(), []);
        moved.report(&[on_disk(2, 9), on_disk(3, 9)]);
        assert_eq!(fs::read(moved.until_set_aside(&table).await).unwrap(), bytes);
    }
}

#[tokio::test]
async fn a_store_without_a_position_stays_for_a_voter_that_can_repair_it() {
    let mut moved = Moved::on(Disk::with_lost_position(), History::Unknown);
    moved.answers().log = None;
    assert_eq!(moved.fate().await, None);
    moved.node.place(|entry| entry.replicas = nodes(&[1, 2]));
    assert_eq!(moved.fate().await, Some(Fate::Reuse));
}

#[tokio::test]
async fn a_learner_begins_without_a_store_that_has_no_position_once_the_partition_serves() {
    for history in [History::Unknown, History::Prefix] {
        let mut moved = Moved::on(Disk::with_lost_position(), history);
        let table = moved.disk.file("sst");
        moved.return_as_learner();
        let log = moved.answers().log.take();
        assert_eq!(moved.fate().await, None);
        moved.answers().log = log;
        assert!(moved.until_set_aside(&table).await.exists());
    }
}

#[tokio::test]
async fn a_deletion_that_breaks_its_rule_keeps_the_store_and_is_reported_until_a_later_one_passes() {
    let node = TestNode::new();
    let disk = Disk::new();
    let mut store = disk.store();
    write(&mut store, LAST, "own");
    store.spill().unwrap();
    drop(store);
    let delete = |history, on_all_voters| {
        let decision = Decision { fate: Fate::Delete, on_all_voters };
        dispose(&node.context, &disk.stores, disk.store(), history, decision)
    };
    for (history, on_all_voters, cause) in [
        (History::Unknown, Some(LAST), "its history is not proven"),
        (History::Diverged, Some(LAST), "its history is not proven"),
        (History::Prefix, Some(LAST.previous()), "not all voters have its last record 5 on their disks"),
        (History::Prefix, None, "not all voters have its last record 5 on their disks"),
    ] {
        assert!(delete(history, on_all_voters).is_err());
        assert_eq!(disk.store().applied(), LAST);
        let [refused] = &node.context.refusals.list()[..] else { panic!("one refusal") };
        assert_eq!(refused.cause, format!("cannot delete the former store: {cause}"));
    }

    dispose(&node.context, &disk.stores, disk.store(), History::Unknown, Decision::local(Fate::Reuse)).unwrap();
    assert_eq!(node.context.refusals.list(), [], "a replica uses the store again");
    assert!(delete(History::Unknown, None).is_err());

    delete(History::Prefix, Some(LAST)).unwrap();
    assert!(!disk.stores.contains(PARTITION));
    assert_eq!(node.context.refusals.list(), []);
}
