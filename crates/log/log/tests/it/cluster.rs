//! Runs takeovers, writers and readers against [`Servers`] and [`Metadata`], on a simulated clock.
//!
//! Each record is one letter, so a log reads as a word. All segments have a write quorum of two. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::simulated::{self, Simulated};
use abide_clock::timeout;
use abide_log::{
    LocalLog, LogClient, LogReader, Record, Segment, SegmentReplica, SegmentWriter, StorageId, TakeOverError,
    TakeOverRequest, Taken, take_over,
};
use abide_types::{Epoch, Lsn, NodeId, PartitionId};

use crate::metadata::Metadata;
use crate::servers::{Fault, Servers};

pub const LOG: PartitionId = PartitionId(7);
pub const REPLICAS: &[u32] = &[1, 2, 3];

pub struct Cluster {
    pub servers: Arc<Servers>,
    pub metadata: Arc<Metadata>,
    pub client: Arc<LogClient>,
}

/// Runs a test on a node without a log server.
pub fn run(test: impl AsyncFnOnce(Cluster)) {
    run_on(NodeId(9), test);
}

/// Runs a test on node 1, which calls its own log server directly.
pub fn run_on_node_1(test: impl AsyncFnOnce(Cluster)) {
    run_on(NodeId(1), test);
}

fn run_on(own: NodeId, test: impl AsyncFnOnce(Cluster)) {
    let _clock = Simulated::begin();
    let servers = Arc::<Servers>::default();
    for node in 1..=5 {
        servers.get(node).storage = node.into();
    }
    let local: Arc<dyn LocalLog> = servers.clone();
    let client = LogClient::new(own, servers.clone(), (own == NodeId(1)).then_some(local));
    servers.client.set(Arc::downgrade(&client)).unwrap();
    let cluster = Cluster { servers, metadata: Arc::default(), client };
    let runtime =
        tokio::runtime::Builder::new_current_thread().on_thread_park(|| assert!(simulated::advance())).build().unwrap();
    runtime.block_on(async { timeout(Duration::from_secs(60), test(cluster)).await.unwrap() });
}

impl Cluster {
    pub fn fail(&self, nodes: &[u32], fault: Fault) {
        for node in nodes {
            self.servers.get(*node).fault = Some(fault.clone());
        }
    }

    pub fn heal(&self, nodes: &[u32]) {
        for node in nodes {
            self.servers.get(*node).fault = None;
        }
    }

    pub async fn take_over(&self, epoch: u64, nodes: &[u32]) -> Result<Taken, TakeOverError> {
        take_over(&self.client, &*self.metadata, request(epoch, nodes)).await
    }

    pub async fn lead(&self, epoch: u64, nodes: &[u32]) -> SegmentWriter {
        let taken = self.take_over(epoch, nodes).await.unwrap();
        SegmentWriter::new(self.client.clone(), self.metadata.clone(), taken.sequencer, taken.mailbox)
    }

    /// Commits `letters` in a new segment. Its leader stops before it announces the commit.
    pub async fn write(&self, epoch: u64, nodes: &[u32], letters: &str) {
        let mut writer = self.lead(epoch, nodes).await;
        append(&mut writer, letters);
        writer.receive().unwrap();
        assert_eq!(writer.sequencer().committed(), writer.sequencer().next());
    }

    /// Takes the log over. Returns all its letters, or what the takeover was waiting for when it timed out.
    pub async fn inherit(&self, epoch: u64, nodes: &[u32]) -> Result<String, &'static str> {
        let taken = match self.take_over(epoch, nodes).await {
            Err(TakeOverError::TimedOut { wanted, .. }) => return Err(wanted),
            taken => taken.unwrap(),
        };
        assert_eq!(taken.chain, self.metadata.chain(), "a leader serves only a published segment");
        let base = taken.sequencer.base();
        let mut next = taken.chain.first_lsn();
        let mut word = String::new();
        while next < base {
            let found =
                LogReader::read_chain(&self.client, LOG, &taken.chain, next, base, 1000, |_| false).await.unwrap();
            next = found.records.last().unwrap().lsn().next();
            word += &letters(&found.records);
        }
        assert_eq!(taken.tail, base.advance(taken.suffix.len() as u64));
        Ok(word + &letters(&taken.suffix))
    }
}

pub fn request(epoch: u64, nodes: &[u32]) -> TakeOverRequest {
    let nodes = nodes.iter().copied().map(NodeId).collect();
    TakeOverRequest {
        call_timeout: Duration::from_millis(100),
        deadline: Duration::from_secs(1),
        ..TakeOverRequest::new(LOG, Epoch(epoch), nodes, 2)
    }
}

/// An open segment whose voters are [`REPLICAS`].
pub fn segment(epoch: u64, base: u64) -> Segment {
    let member = |&node: &u32| SegmentReplica { node: NodeId(node), storage: Some(StorageId(node.into())) };
    Segment::open(Epoch(epoch), Lsn(base), REPLICAS.iter().map(member).collect(), 2).unwrap()
}

/// Appends a record for each letter, and sends them.
pub fn append(writer: &mut SegmentWriter, letters: &str) {
    for letter in letters.chars() {
        writer.sequencer_mut().append(letter.to_string().into());
    }
    writer.send();
}

/// Runs the loop of a leader for several ticks. Returns the commit position.
pub async fn settle(writer: &mut SegmentWriter) -> Lsn {
    for _ in 0..50 {
        writer.receive().unwrap();
        writer.send();
        let _ = timeout(Duration::from_millis(50), writer.changed()).await;
    }
    writer.sequencer().committed()
}

pub fn letters<'a>(records: impl IntoIterator<Item = &'a Record>) -> String {
    records.into_iter().map(|record| char::from(record.payload()[0])).collect()
}
