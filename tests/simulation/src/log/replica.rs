//! One replica of one log: follows the log, or leads it and appends records.
//!
//! It does what `abide_processor` does with the log, without a state machine. Start at [`run`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_clock::{now, sleep, sleep_until, timeout};
use abide_log::{
    ChainStore as _, LogClient, LogReader, ReadError, Record, SegmentWriter, SequencerLimits, TakeOverRequest, Taken,
    take_over,
};
use abide_types::{Epoch, Lsn, NodeId, NodeIncarnation, PartitionId};
use bytes::Bytes;
use tokio::sync::watch;

use super::acknowledgements::Acknowledgements;
use super::history::History;
use super::metadata::{Assignment, Documents, MetadataClient};
use super::stores::Stores;
use crate::network::Port;
use crate::random::Random;

/// How many bytes are read at a time.
const READ_BYTES: usize = 4 << 10;
/// Limit of the records that are not committed.
const IN_FLIGHT_MAX: usize = 50;

/// Whether leaders append records.
#[derive(Default)]
pub(super) struct Workload(AtomicBool);

impl Workload {
    pub(super) fn is_over(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Stops the workload, or continues it.
    pub(super) fn set_over(&self, is_over: bool) {
        self.0.store(is_over, Ordering::Relaxed);
    }
}

/// What a replica needs.
pub(super) struct Context {
    pub(super) own: NodeIncarnation,
    pub(super) log: PartitionId,
    pub(super) client: Arc<LogClient>,
    pub(super) metadata: Arc<MetadataClient>,
    pub(super) port: Port,
    pub(super) stores: Arc<Stores>,
    pub(super) all_stores: Arc<BTreeMap<NodeId, Arc<Stores>>>,
    pub(super) history: History,
    pub(super) acknowledgements: Arc<Acknowledgements>,
    pub(super) workload: Arc<Workload>,
    pub(super) random: Random,
    pub(super) reply_delays: Random,
}

/// Follows and leads as the assignment says, until the process ends.
pub(super) async fn run(context: Context) {
    let mut documents = context.metadata.watch();
    let mut led = None;
    loop {
        let assignment = assignment(&documents.borrow_and_update(), context.log);
        let leads = assignment.leader == Some(context.own);
        if leads && led != Some(assignment.epoch) {
            led = Some(assignment.epoch);
            context.lead(&assignment, &mut documents).await;
        } else if leads {
            // This epoch cannot be used again.
            context.metadata.request_epoch(context.log, &assignment).await;
            let _ = timeout(Duration::from_millis(100), documents.changed()).await;
        } else {
            context.follow(&assignment, &mut documents).await;
        }
    }
}

fn assignment(documents: &Documents, log: PartitionId) -> Assignment {
    documents.assignments[&log].clone()
}

/// Waits until the documents fulfill a condition.
async fn until(documents: &mut watch::Receiver<Documents>, holds: impl FnMut(&Documents) -> bool) {
    if documents.wait_for(holds).await.is_err() {
        // The process is ending.
        std::future::pending::<()>().await;
    }
}

impl Context {
    /// Applies committed records until the assignment changes.
    async fn follow(&self, current: &Assignment, documents: &mut watch::Receiver<Documents>) {
        let chains = self.metadata.subscribe(self.log);
        let mut reader = LogReader::new(self.client.clone(), self.log, chains);
        let is_replica = current.replicas.contains(&self.own.node);
        loop {
            let next = self.stores.get(self.log).last.next();
            tokio::select! {
                () = until(documents, |news| assignment(news, self.log) != *current) => return,
                found = reader.read(next, READ_BYTES), if is_replica => match found {
                    Ok(found) => self.apply(found.records.iter()),
                    Err(ReadError::Trimmed { first, .. }) => self.restore(first),
                    Err(_) => sleep(Duration::from_millis(100)).await,
                },
            }
            if self.random.chance(0.1) {
                self.stores.flush(self.log);
            }
        }
    }

    fn apply<'a>(&self, records: impl Iterator<Item = &'a Record>) {
        for record in records {
            let last = self.stores.get(self.log).last;
            assert!(record.lsn() <= last.next(), "the reader skipped a record");
            self.history.on_committed(self.own, self.log, record.lsn(), record.payload());
            self.stores.set(self.log, last.max(record.lsn()));
        }
    }

    /// Restores a snapshot that contains everything before `first`.
    fn restore(&self, first: Lsn) {
        let last = self.stores.get(self.log).last.max(first.previous());
        self.stores.set(self.log, last);
        self.stores.flush(self.log);
    }

    /// Takes the log over and leads until a higher epoch exists.
    async fn lead(&self, current: &Assignment, documents: &mut watch::Receiver<Documents>) {
        let mut request = TakeOverRequest::new(self.log, current.epoch, current.replicas.clone(), current.write_quorum);
        request.limits =
            SequencerLimits { flight_bytes_max: 32 << 10, append_bytes_max: 8 << 10, window_bytes_max: 16 << 10 };
        if self.random.chance(0.3) {
            // This takeover probably fails half-way. Its epoch must not be used again.
            request.deadline = self.random.millis(50..3000);
        }
        self.repeat_old_replies(current.epoch);
        let moved = |news: &Documents| current.epoch < assignment(news, self.log).epoch;
        let moved = until(documents, moved);
        tokio::pin!(moved);
        let taken = tokio::select! {
            taken = take_over(&self.client, &*self.metadata, request) => taken,
            () = &mut moved => return,
        };
        let taken = match taken {
            Ok(taken) => taken,
            Err(error) => {
                tracing::info!(node = %self.own, log = %self.log, %error, "takeover failed");
                return;
            }
        };
        tokio::select! {
            () = self.lead_with(current, taken) => {}
            () = &mut moved => {}
        }
        self.client.unregister(self.log);
    }

    /// Delivers the replies to this node's earlier epochs again, during the takeover in `epoch` or soon after it.
    fn repeat_old_replies(&self, epoch: Epoch) {
        let replies = self.acknowledgements.before(self.log, epoch, self.own.node);
        let delay = self.reply_delays.millis(1..100);
        let client = self.client.clone();
        self.port.process().spawn(async move {
            sleep(delay).await;
            for (replica, reply) in replies {
                client.deliver(replica, reply);
            }
        });
    }

    async fn lead_with(&self, current: &Assignment, taken: Taken) {
        self.history.on_leader(self.own, self.log, current.epoch, taken.tail);
        self.catch_up(&taken).await;
        let chains: Arc<dyn abide_log::ChainStore> = self.metadata.clone();
        let client = self.client.clone();
        let mut writer = SegmentWriter::new(client, chains, taken.sequencer, taken.mailbox);
        let mut connections = self.port.connections();
        let mut in_flight: VecDeque<(Lsn, Bytes)> = VecDeque::new();
        let mut append_at = now();
        let mut trim_at = now() + self.random.millis(500..5000);
        let mut announced = false;
        loop {
            if writer.receive().is_err() {
                return;
            }
            self.acknowledgements.check(self.own.node, writer.sequencer());
            let committed = writer.sequencer().committed();
            while let Some((lsn, payload)) = in_flight.pop_front_if(|(lsn, _)| *lsn < committed) {
                self.history.on_committed(self.own, self.log, lsn, &payload);
                self.stores.set(self.log, lsn);
            }
            let is_over = self.workload.is_over();
            if !announced || (append_at <= now() && in_flight.len() < IN_FLIGHT_MAX && !is_over) {
                announced = true;
                append_at = now() + self.random.millis(1..60);
                for _ in 0..self.random.number(1..4) {
                    let payload = self.payload(writer.sequencer().next(), current);
                    in_flight.push_back((writer.sequencer_mut().append(payload.clone()), payload));
                }
            }
            if trim_at <= now() {
                trim_at = now() + self.random.millis(500..5000);
                self.trim(current, &mut writer);
            }
            writer.send();
            let now = now();
            let append_at = (!is_over).then_some(append_at.max(now + Duration::from_millis(1)));
            let idle = Some(now + Duration::from_millis(200));
            let wake = [writer.next_wake(), append_at, idle].into_iter().flatten().min();
            tokio::select! {
                () = writer.changed() => {}
                Ok(()) = connections.changed() => writer.follow_connections(),
                () = sleep_until(wake.unwrap_or(now)) => {}
            }
        }
    }

    /// Deletes the records whose effects are on the disk of every replica.
    fn trim(&self, current: &Assignment, writer: &mut SegmentWriter) {
        let durable = |node: &NodeId| self.all_stores[node].get(self.log).durable;
        let first = current.replicas.iter().map(durable).min().unwrap_or_default();
        let first = first.next().min(writer.sequencer().committed());
        writer.sequencer_mut().on_trimmed(first);
        let metadata = self.metadata.clone();
        let log = self.log;
        let epoch = current.epoch;
        self.port.process().spawn(async move {
            if let Ok((version, chain)) = metadata.load(log).await
                && chain.epoch() == epoch
            {
                let shorter = chain.trimmed(first);
                if shorter.segments().len() < chain.segments().len() {
                    // The next trim tries again.
                    let _ = metadata.publish(log, version, &shorter).await;
                }
            }
        });
    }

    /// Applies all records before the new leader's own.
    async fn catch_up(&self, taken: &Taken) {
        let base = taken.suffix.first().map_or(taken.tail, Record::lsn);
        loop {
            let next = self.stores.get(self.log).last.next();
            if base <= next {
                break;
            }
            let client = &self.client;
            let chain = &taken.chain;
            let read = LogReader::read_chain(client, self.log, chain, next, base, READ_BYTES, |_| false);
            match read.await {
                Ok(found) => self.apply(found.records.iter()),
                Err(ReadError::Trimmed { first, .. }) => self.restore(first),
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
        self.apply(taken.suffix.iter());
    }

    /// A unique payload.
    fn payload(&self, lsn: Lsn, current: &Assignment) -> Bytes {
        let bytes = match self.random.number(0..100) {
            0..80 => self.random.number(0..200),
            80..98 => self.random.number(200..3000),
            _ => self.random.number(3000..30_000),
        };
        let name = format!("{}/{}/{lsn} ", self.own, current.epoch);
        let mut payload = name.into_bytes();
        payload.resize(payload.len() + bytes as usize, b'x');
        payload.into()
    }
}
