//! Passes requests and messages to the partitions of this node.
//!
//! For each partition, the inbox has the queues of its task and a reader of its store. Scans and transfers of the state
//! to other replicas use the reader, so that they run outside of the task. Start at [`Inbox::ask`] for requests and
//! [`Inbox::post`] for messages.

use std::sync::Arc;

use abide_clock::random::HashMap;
use abide_partition_client::protocol::{Malformed, Request, Response};
use abide_partition_client::scan::ScanRequest;
use abide_partition_client::{LocalPartitions, Responder};
use abide_partition_store::PartitionReader;
use abide_probe::{self as probe, Probe};
use abide_rpc::proto::partition as wire;
use abide_rpc::{Handler, Reply};
use abide_types::{InvocationId, Lsn, NodeId, PartitionId};
use bytes::Bytes;
use metrics::Counter;
use parking_lot::RwLock;
use prost::Message as _;
use tokio::sync::mpsc::{Sender, error::TrySendError};

use crate::event::{Event, Notice, Senders};
use crate::limits::ProcessorOptions;
use crate::node::former_stores::{FormerStores, History};
use crate::node::salvage_requests::{SalvageRequest, SalvageRequests};
use crate::readers::{Scans, Transfers, unavailable};

/// A partition of this node.
struct Entry {
    senders: Senders,
    reader: PartitionReader,
}

/// The partitions of this node.
pub(crate) struct Inbox {
    /// Requests and messages that were rejected because a queue was full.
    refused: Counter,
    partitions: RwLock<HashMap<PartitionId, Entry>>,
    transfers: Arc<Transfers>,
    scans: Scans,
    pub(crate) salvages: SalvageRequests,
    pub(crate) former_stores: FormerStores,
}

impl Inbox {
    pub(crate) fn new(options: &ProcessorOptions) -> Self {
        Self {
            refused: metrics::counter!("abide_queue_refused_total", "queue" => "partition-events"),
            partitions: RwLock::default(),
            transfers: Arc::new(Transfers::new(options)),
            scans: Scans::default(),
            salvages: SalvageRequests::default(),
            former_stores: FormerStores::default(),
        }
    }

    pub(crate) fn insert(&self, partition: PartitionId, senders: Senders, reader: PartitionReader) {
        self.partitions.write().insert(partition, Entry { senders, reader });
    }

    pub(crate) fn remove(&self, partition: PartitionId) {
        self.partitions.write().remove(&partition);
    }

    /// Returns a reader for the rows of a partition, or `None` if the partition does not run on this node.
    pub(crate) fn reader(&self, partition: PartitionId) -> Option<PartitionReader> {
        let partitions = self.partitions.read();
        partitions.get(&partition).map(|entry| entry.reader.clone())
    }

    /// Ends the transfers of state to other nodes, because they keep the stores open.
    pub(crate) fn end_transfers(&self) {
        self.transfers.end_all();
    }

    /// Passes a request to the partition's task, which answers it even if it does not lead. Never blocks.
    pub(crate) fn ask(&self, partition: PartitionId, request: Request, responder: Responder) {
        let request = match request {
            Request::Scan(request) => return self.scan(partition, request, responder),
            Request::SnapshotRepository(request) => {
                return self.ask_about_snapshots(partition, request, responder);
            }
            request => request,
        };
        let Some(sender) = self.events_of(partition) else {
            return responder.answer(Response::NotLeader);
        };
        match sender.try_send(Event::Request(request, responder)) {
            Ok(()) => {}
            Err(TrySendError::Full(event)) => {
                self.refused.increment(1);
                probe::reached(Probe::EventQueueFull);
                event.refuse(Response::Overloaded);
            }
            Err(TrySendError::Closed(event)) => event.refuse(Response::NotLeader),
        }
    }

    fn ask_about_snapshots(&self, partition: PartitionId, request: wire::SnapshotRequest, responder: Responder) {
        let sender = {
            let partitions = self.partitions.read();
            partitions.get(&partition).map(|entry| entry.senders.snapshot_requests.clone())
        };
        let Some(sender) = sender else {
            return responder.answer(Response::NotLeader);
        };
        match sender.try_send((request, responder)) {
            Ok(()) => {}
            Err(TrySendError::Full((_, responder))) => responder.answer(Response::Overloaded),
            Err(TrySendError::Closed((_, responder))) => responder.answer(Response::NotLeader),
        }
    }

    /// Serves a scan outside of the partition's task. The task is only asked whether it leads, and about attempts and
    /// heartbeats.
    fn scan(&self, partition: PartitionId, request: ScanRequest, responder: Responder) {
        let entry = {
            let partitions = self.partitions.read();
            let entry = partitions.get(&partition);
            entry.map(|entry| (entry.senders.events.clone(), entry.reader.clone()))
        };
        match entry {
            Some((events, reader)) => self.scans.serve(events, reader, request, responder),
            None => responder.answer(Response::NotLeader),
        }
    }

    /// Passes a message to the partition's task. It is lost if the queue is full; its sender repeats it.
    pub(crate) fn post(&self, from: NodeId, post: wire::Post) {
        use wire::post::Kind;
        match post.kind {
            Some(Kind::Deliveries(deliveries)) => self.post_event(deliveries.to, Event::Deliveries(deliveries)),
            Some(Kind::DeliveryAcks(acks)) => self.post_event(acks.from, Event::DeliveryAcks(acks)),
            Some(Kind::Progress(progress)) => self.post_notice(progress.partition, Notice::Progress(from, progress)),
            Some(Kind::AskForStarts(request)) => self.post_notice(0, Notice::AskForStarts(request)),
            Some(Kind::GrantStarts(grant)) => self.post_notice(grant.to, Notice::GrantStarts(grant)),
            Some(Kind::Departure(departure)) => {
                if let Some(id) = InvocationId::from_bytes(&departure.invocation) {
                    self.post_notice(departure.to, Notice::Departure(id));
                }
            }
            None => {}
        }
    }

    fn post_event(&self, partition: u32, event: Event) {
        self.post_to(partition, |senders| &senders.events, event);
    }

    fn post_notice(&self, partition: u32, notice: Notice) {
        self.post_to(partition, |senders| &senders.notices, notice);
    }

    fn post_to<T>(&self, partition: u32, queue: fn(&Senders) -> &Sender<T>, message: T) {
        let partitions = self.partitions.read();
        if let Ok(partition) = u16::try_from(partition)
            && let Some(entry) = partitions.get(&PartitionId(partition))
            && let Err(TrySendError::Full(_)) = queue(&entry.senders).try_send(message)
        {
            self.refused.increment(1);
            probe::reached(Probe::EventQueueFull);
        }
    }

    fn events_of(&self, partition: PartitionId) -> Option<Sender<Event>> {
        let partitions = self.partitions.read();
        partitions.get(&partition).map(|entry| entry.senders.events.clone())
    }

    /// Serves a request of another replica for the state of a partition. This runs outside of the partition's task, so
    /// that the transfer does not delay it.
    fn fetch_state(&self, from: NodeId, partition: u32, fetch: wire::FetchState, reply: Reply) {
        let partition = u16::try_from(partition).ok().map(PartitionId);
        let reader = partition.and_then(|partition| {
            let reader = self.reader(partition).or_else(|| self.former_stores.source(partition))?;
            Some((partition, reader))
        });
        match reader {
            Some((partition, reader)) => {
                self.transfers.serve(from, partition, &reader, fetch, reply);
            }
            None => reply.send(unavailable("the partition is not on this node")),
        }
    }

    fn decide_on_former_store(&self, partition: u32, applied: Lsn, history: History, reply: Reply) {
        if u16::try_from(partition)
            .is_ok_and(|partition| self.former_stores.decide(PartitionId(partition), applied, history))
        {
            reply.send(Bytes::new());
        } else {
            reply.refuse("the store has changed");
        }
    }
}

impl LocalPartitions for Inbox {
    fn ask(&self, partition: PartitionId, request: Request, responder: Responder) {
        Self::ask(self, partition, request, responder);
    }

    fn depart(&self, partition: PartitionId, id: InvocationId) {
        self.post_notice(partition.0.into(), Notice::Departure(id));
    }
}

impl Handler for Inbox {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        match wire::Post::decode(payload) {
            Ok(post) => self.post(from, post),
            Err(error) => tracing::warn!(%from, %error, "invalid message"),
        }
    }

    fn on_call(&self, from: NodeId, payload: Bytes, reply: Reply) {
        let request = match wire::Request::decode(payload) {
            Ok(wire::Request { partition, kind: Some(wire::request::Kind::FetchState(fetch)) }) => {
                return self.fetch_state(from, partition, fetch, reply);
            }
            Ok(wire::Request { partition, kind: Some(wire::request::Kind::SalvageDryRun(is_dry_run)) }) => {
                return self.salvages.send(partition, SalvageRequest { is_dry_run, reply });
            }
            Ok(wire::Request { partition, kind: Some(wire::request::Kind::AcceptFormerStore(applied)) }) => {
                return self.decide_on_former_store(partition, Lsn(applied), History::Prefix, reply);
            }
            Ok(wire::Request { partition, kind: Some(wire::request::Kind::RejectFormerStore(applied)) }) => {
                return self.decide_on_former_store(partition, Lsn(applied), History::Diverged, reply);
            }
            Ok(request) => Request::from_wire(request),
            Err(_) => Err(Malformed("request")),
        };
        match request {
            Ok((partition, request)) => self.ask(partition, request, Responder::Remote(reply)),
            Err(error) => {
                tracing::warn!(%from, %error, "invalid request");
                reply.refuse(error.to_string());
            }
        }
    }
}
