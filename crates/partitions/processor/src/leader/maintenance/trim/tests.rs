//! How far a leader trims its log, and what it tells the nodes with former stores.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use abide_log::{AppendOutcome, AppendReply};
use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_partition_store::PartitionStore;
use abide_rpc::proto::partition::{Author, SnapshotRequest, snapshot_request::Kind as Ask};
use abide_state_machine::proto::{AnnounceLeader, Batch, Command};
use abide_state_machine::{StateMachine, VERSION};
use abide_types::Epoch;
use bytes::Bytes;
use tokio::sync::oneshot;

use super::*;
use crate::leader::maintenance::Maintenance;
use crate::snapshots::SnapshotOptions;
use crate::test_node::{Disk, PARTITION, STORAGE, TestNode, chain, nodes, pass, segment};

const EPOCH: Epoch = Epoch(2);
/// A follower that is silent for this time counts as unreachable.
const MINUTE: Duration = Duration::from_secs(60);

/// A leader that has committed record 100, applied record 90 and flushed record 80. Node 2 follows it.
struct Leading {
    node: TestNode,
    store: PartitionStore,
    trimming: Trimming,
    sequencer: Sequencer,
    tasks: BackgroundTasks,
    snapshot: Option<Lsn>,
    _disk: Disk,
}

/// The sequencer of a published segment that begins at `base`.
fn sequencer_at(base: Lsn) -> Sequencer {
    let mut sequencer = Sequencer::new(PARTITION, &segment(EPOCH, base, &[1, 2]), Vec::new(), Default::default());
    let outcome = AppendOutcome::Stored { tail: base };
    let reply = AppendReply { partition: PARTITION, epoch: EPOCH, storage: STORAGE, is_full: false, outcome };
    for node in nodes(&[1, 2]) {
        sequencer.on_ack(node, reply).unwrap();
    }
    sequencer.on_published();
    sequencer
}

impl Leading {
    async fn new(durability: DurabilityMode) -> Self {
        Self::with(SnapshotOptions { durability, ..SnapshotOptions::default() }).await
    }

    async fn with(options: SnapshotOptions) -> Self {
        let mut node = TestNode::with(SnapshotOptions { trim_records_min: 1, ..options });
        node.connect(2).await;
        node.place(|entry| entry.replicas = nodes(&[1, 2]));
        let disk = Disk::new();
        let mut store = disk.store();
        store.set_applied(Lsn(80));
        store.flush().unwrap();
        store.set_applied(Lsn(90));
        let mut trimming = Trimming::new(Lsn::FIRST, abide_clock::now());
        trimming.set_replicas(&nodes(&[1, 2]));
        let sequencer = sequencer_at(Lsn(101));
        Self { node, store, trimming, sequencer, tasks: BackgroundTasks::default(), snapshot: None, _disk: disk }
    }

    /// Reports that a follower has applied all records, and flushed those up to `durable`.
    fn report(&mut self, node: u32, durable: Lsn) {
        self.trimming.on_progress(NodeId(node), &Progress { partition: 0, applied: 100, durable: durable.0 });
    }

    /// Runs the periodic trim, and returns [`Self::deleted`].
    fn run(&mut self) -> Lsn {
        let mut partition = Partition::new(&self.node.context, EPOCH, &mut self.store);
        let now = abide_clock::now();
        self.trimming.run(now, self.snapshot, &mut partition, &mut self.sequencer, &mut self.tasks).unwrap();
        drop(partition);
        self.deleted()
    }

    fn trim_to_snapshot(&mut self) {
        let mut partition = Partition::new(&self.node.context, EPOCH, &mut self.store);
        self.trimming.trim_to_snapshot(self.snapshot, &mut partition, &mut self.sequencer, &mut self.tasks);
    }

    fn request(&mut self, request: TrimLog) -> Answer {
        let mut partition = Partition::new(&self.node.context, EPOCH, &mut self.store);
        self.trimming.trim_on_request(&request, self.snapshot, &mut partition, &mut self.sequencer, &mut self.tasks)
    }

    /// The last record that the log servers delete when they receive the next one.
    fn deleted(&mut self) -> Lsn {
        assert_eq!(self.node.context.refusals.list(), [], "the rules choose only trims that pass the last check");
        self.told_to_delete()
    }

    fn told_to_delete(&mut self) -> Lsn {
        self.sequencer.append(Bytes::new());
        let mut appends = Vec::new();
        self.sequencer.poll_send(&mut appends);
        appends[0].1.trimmed.previous()
    }

    /// The first record of the stored chain, after the leader has tried to shorten it.
    async fn start_of_chain(&mut self) -> Lsn {
        while self.tasks.next_outcome().await.is_some() {}
        self.node.chains.stored.lock().first_lsn()
    }
}

#[tokio::test]
async fn without_snapshots_a_record_stays_until_all_replicas_have_flushed_it() {
    let mut leading = Leading::new(DurabilityMode::ReplicaSetOnly).await;
    assert_eq!(leading.run(), Lsn::ZERO);
    leading.report(2, Lsn(30));
    pass(MINUTE).await;
    assert_eq!(leading.run(), Lsn(30));
    leading.report(2, Lsn(100));
    leading.report(2, Lsn::ZERO);
    assert_eq!(leading.run(), Lsn(30), "the follower has lost its store");
    leading.report(2, Lsn(100));
    assert_eq!(leading.run(), Lsn(80));
}

#[tokio::test]
async fn a_trim_that_breaks_its_rule_deletes_nothing_and_is_reported_until_a_later_one_passes() {
    let mut leading = Leading::new(DurabilityMode::ReplicaSetOnly).await;
    leading.node.set_chain(chain(&[(1, &[1, 2]), (20, &[1, 2])]));
    leading.report(2, Lsn(30));
    let partition = Partition::new(&leading.node.context, EPOCH, &mut leading.store);
    let followers = leading.trimming.followers(abide_clock::now(), &partition);
    let copies = Copies { snapshot_lsn: None, own: Lsn(80), followers: &followers };
    let wrong = Cut { last: Lsn(31), required: Required::AllDisks, copies };
    assert!(!leading.trimming.trim(wrong, 1, &partition, &mut leading.sequencer, &mut leading.tasks));
    drop(partition);
    assert_eq!(leading.told_to_delete(), Lsn::ZERO);
    assert_eq!(leading.start_of_chain().await, Lsn::FIRST);
    let [refused] = &leading.node.context.refusals.list()[..] else { panic!("one refusal") };
    assert_eq!(refused.partition, PARTITION);
    assert_eq!(refused.cause, "cannot trim the log up to record 31: a follower's disk has only the records up to 30");

    assert_eq!(leading.run(), Lsn(30));
}

#[tokio::test]
async fn the_strictest_mode_needs_both_a_snapshot_and_all_disks() {
    let mut leading = Leading::new(DurabilityMode::SnapshotAndReplicaSet).await;
    leading.report(2, Lsn(50));
    assert_eq!(leading.run(), Lsn::ZERO);
    leading.snapshot = Some(Lsn(40));
    assert_eq!(leading.run(), Lsn(40));
    leading.snapshot = Some(Lsn(60));
    assert_eq!(leading.run(), Lsn(50));
}

#[tokio::test]
async fn the_slowest_of_several_reachable_replicas_limits_the_trim() {
    for mode in [DurabilityMode::Balanced, DurabilityMode::SnapshotOnly] {
        let mut leading = Leading::new(mode).await;
        leading.node.connect(3).await;
        leading.node.connect(4).await;
        leading.trimming.set_replicas(&nodes(&[1, 2, 3, 4]));
        leading.snapshot = Some(Lsn(60));
        for (node, last) in [(2, 50), (3, 30), (4, 40)] {
            leading.trimming.on_progress(NodeId(node), &Progress { partition: 0, applied: last, durable: last });
        }
        assert_eq!(leading.run(), Lsn(30), "{mode:?}");
    }
}

#[tokio::test]
async fn a_new_replica_has_time_for_its_first_report() {
    let mut leading = Leading::new(DurabilityMode::Balanced).await;
    leading.snapshot = Some(Lsn(60));
    pass(MINUTE).await;
    leading.node.connect(3).await;
    leading.trimming.set_replicas(&nodes(&[1, 3]));
    assert_eq!(leading.run(), Lsn::ZERO);
    pass(MINUTE).await;
    assert_eq!(leading.run(), Lsn(60));
}

#[tokio::test]
async fn the_modes_that_leave_replicas_behind_wait_for_the_configured_delay() {
    for durability in [DurabilityMode::Balanced, DurabilityMode::SnapshotOnly] {
        let mut leading = Leading::with(SnapshotOptions { durability, trim_delay: MINUTE, ..Default::default() }).await;
        leading.snapshot = Some(Lsn(60));
        leading.report(2, Lsn(100));
        assert_eq!(leading.run(), Lsn::ZERO);
        pass(MINUTE).await;
        assert_eq!(leading.run(), Lsn(60));
    }
}

#[tokio::test]
async fn the_segment_of_a_departed_node_is_trimmed_early_only_if_all_replicas_have_flushed_it() {
    for (mode, deleted) in [(DurabilityMode::Balanced, Lsn(49)), (DurabilityMode::None, Lsn::ZERO)] {
        let mut leading = Leading::new(mode).await;
        leading.node.set_chain(chain(&[(1, &[1, 3]), (50, &[1, 2])]));
        leading.report(2, Lsn(48));
        pass(MINUTE).await;
        assert_eq!(leading.run(), Lsn::ZERO);
        leading.report(2, Lsn(49));
        assert_eq!(leading.run(), deleted);
        leading.report(2, Lsn(70));
        assert_eq!(leading.run(), deleted, "later segments wait for a snapshot");
    }
}

#[tokio::test]
async fn a_segment_leaves_the_chain_with_its_last_record_unless_the_leader_is_deposed() {
    let mut leading = Leading::new(DurabilityMode::ReplicaSetOnly).await;
    let own = chain(&[(1, &[1, 2]), (50, &[1, 2])]);
    let taken_over = own.extended(segment(EPOCH.next(), Lsn(101), &[1, 2]));
    for (chain, durable, start) in [(&own, 48, 1), (&own, 49, 50), (&taken_over, 60, 1)] {
        leading.node.set_chain(chain.clone());
        leading.report(2, Lsn(durable));
        leading.run();
        assert_eq!(leading.start_of_chain().await, Lsn(start));
    }
}

#[tokio::test]
async fn a_trim_after_a_snapshot_waits_for_the_disks_of_reachable_replicas() {
    let mut leading = Leading::new(DurabilityMode::ReplicaSetOnly).await;
    leading.snapshot = Some(Lsn(85));
    leading.report(2, Lsn(30));
    leading.trim_to_snapshot();
    assert_eq!(leading.deleted(), Lsn(30));
    pass(MINUTE).await;
    leading.trim_to_snapshot();
    assert_eq!(leading.deleted(), Lsn(85));
}

#[tokio::test]
async fn an_operator_trims_unflushed_records_only_by_force_and_after_a_flush() {
    let mut leading = Leading::new(DurabilityMode::None).await;
    leading.report(2, Lsn(100));
    let up_to = |to| TrimLog { to, ..TrimLog::default() };
    leading.request(up_to(81));
    leading.request(TrimLog { force: true, ..up_to(91) });
    assert_eq!(leading.deleted(), Lsn::ZERO);
    leading.request(up_to(80));
    assert_eq!(leading.deleted(), Lsn(80));

    // A store cannot be flushed in the middle of a record.
    leading.store.put("half", "");
    assert!(matches!(leading.request(TrimLog { force: true, ..up_to(81) }), Answer::Refused(_)));
    assert_eq!(leading.deleted(), Lsn(80));
    leading.store.set_applied(Lsn(91));
    leading.request(TrimLog { force: true, ..up_to(81) });
    assert_eq!(leading.deleted(), Lsn(81));
    assert_eq!(leading.store.durable_applied(), Lsn(91));
}

#[tokio::test]
async fn a_dry_run_trims_nothing_and_shows_what_each_replica_has_flushed() {
    let mut leading = Leading::new(DurabilityMode::None).await;
    leading.node.connect(3).await;
    leading.trimming.set_replicas(&nodes(&[1, 2, 3, 4]));
    leading.report(3, Lsn(30));
    pass(MINUTE).await;
    leading.report(2, Lsn(20));
    leading.report(4, Lsn(40));
    let answer = leading.request(TrimLog { dry_run: true, ..TrimLog::default() });
    let Answer::Trim(state) = answer else { panic!("{answer:?}") };
    let disks: Vec<_> = state.disks.iter().map(|disk| (disk.node, disk.durable, disk.in_reach)).collect();
    // Node 3 is silent, and node 4 is not connected.
    assert_eq!(disks, [(1, 80, true), (2, 20, true), (3, 30, false), (4, 40, false)]);
    assert_eq!((state.safe, state.possible), (20, 90));
    assert_eq!(leading.deleted(), Lsn::ZERO);
}

#[tokio::test]
async fn neither_the_schedule_nor_an_operator_trims_for_a_snapshot_that_does_not_exist() {
    let mut leading = Leading::new(DurabilityMode::Balanced).await;
    let mut maintenance = Maintenance::new(&leading.node.context, Lsn::FIRST);
    // Node 3 is not connected, and has reported nothing.
    maintenance.set_replicas(&nodes(&[1, 3]));
    let mut partition = Partition::new(&leading.node.context, EPOCH, &mut leading.store);
    maintenance.snapshot_and_trim(abide_clock::now(), &mut partition, &mut leading.sequencer).unwrap();
    let (client, _response) = oneshot::channel();
    let request = SnapshotRequest { kind: Some(Ask::Trim(TrimLog::default())) };
    maintenance.on_request(request, Responder::Local(client), &mut partition, &mut leading.sequencer);
    drop((partition, maintenance));
    assert_eq!(leading.deleted(), Lsn::ZERO);
}

#[tokio::test]
async fn a_leader_names_the_author_only_of_records_that_it_has_applied() {
    let mut leading = Leading::new(DurabilityMode::None).await;
    let announcement = AnnounceLeader { epoch: EPOCH.0, state_machine_version: VERSION, ..Default::default() };
    let commands = vec![Command { kind: Some(Kind::AnnounceLeader(announcement)) }];
    let batch = Batch { at: 1000, commands, ..Batch::default() };
    StateMachine::new(PARTITION, 1).apply(&mut leading.store, Lsn(91), batch).unwrap();
    leading.store.set_applied(Lsn(95));
    let mut maintenance = Maintenance::new(&leading.node.context, Lsn::FIRST);
    let mut partition = Partition::new(&leading.node.context, EPOCH, &mut leading.store);
    let mut author_of = |lsn| {
        let (client, mut response) = oneshot::channel();
        let request = SnapshotRequest { kind: Some(Ask::AuthorOf(lsn)) };
        maintenance.on_request(request, Responder::Local(client), &mut partition, &mut leading.sequencer);
        let Ok(Response::SnapshotRepository(reply)) = response.try_recv() else { panic!("no answer") };
        reply.kind.unwrap()
    };
    assert_eq!(author_of(95), Answer::Author(Author { lsn: 91, at: 1000 }));
    assert!(matches!(author_of(96), Answer::Refused(_)));
    assert!(matches!(author_of(90), Answer::Refused(_)));
}
