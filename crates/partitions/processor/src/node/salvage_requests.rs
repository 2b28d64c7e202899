//! Passes an operator's request for a salvage to the replica that it is for; see `replica::salvage`.

use std::collections::BTreeMap;

use abide_rpc::Reply;
use abide_types::PartitionId;
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, Receiver, Sender};

/// A request for a salvage. The answer is an `abide.snapshots.SalvageReply`, or a refusal.
pub(crate) struct SalvageRequest {
    /// Whether the replica only reports what it would lose.
    pub(crate) is_dry_run: bool,
    pub(crate) reply: Reply,
}

/// A channel for salvage requests to each running replica of this node. The requests do not use the queues of the
/// partition, because a salvage has to interrupt the leader that reads those queues.
#[derive(Default)]
pub(crate) struct SalvageRequests(Mutex<BTreeMap<PartitionId, Sender<SalvageRequest>>>);

impl SalvageRequests {
    /// Receives the requests for a partition until the receiver is dropped.
    pub(crate) fn subscribe(&self, partition: PartitionId) -> Receiver<SalvageRequest> {
        let (sender, receiver) = mpsc::channel(1);
        self.0.lock().insert(partition, sender);
        receiver
    }

    /// Passes a request on, or refuses it. Never blocks.
    pub(crate) fn send(&self, partition: u32, request: SalvageRequest) {
        let partition = u16::try_from(partition).ok().map(PartitionId);
        let sender = partition.and_then(|partition| self.0.lock().get(&partition).cloned());
        match sender.as_ref().map(Sender::try_reserve) {
            Some(Ok(permit)) => permit.send(request),
            _ => request.reply.refuse("the replica does not run, or another salvage is waiting"),
        }
    }
}
