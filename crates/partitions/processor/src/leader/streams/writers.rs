//! Proposes the commands that clients send to streams.
//!
//! Appends start no attempts, so the scheduler cannot limit them, but they share the queue of commands with calls. Each
//! stream can therefore have only 64 commands or 8 MiB on their way into the log. Start at [`Writers::propose`].

use std::sync::Arc;

use abide_clock::random::HashMap;
use abide_partition_client::protocol::Response;
use abide_partition_client::{Refusal, Responder};
use abide_state_machine::proto::{ChangeStream, StreamReply, StreamStatus, command::Kind};
use abide_state_machine::streams::StreamId;
use abide_types::Feature;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;

const PERMITS: usize = 64;
/// A command takes one of its stream's permits for each multiple of this size, rounded up, and at least one.
const BYTES_A_PERMIT: usize = 128 << 10;

/// A semaphore with the free permits of each stream that has commands on their way into the log.
#[derive(Default)]
pub(crate) struct Writers(HashMap<StreamId, Arc<Semaphore>>);

impl Writers {
    /// Proposes a command, unless too many wait for its stream.
    pub(crate) fn propose(
        &mut self,
        partition: &mut Partition<'_>,
        mut change: Box<ChangeStream>,
        responder: Responder,
    ) {
        let Some(id) = StreamId::from_bytes(&change.id).filter(|_| Feature::Streams.is_in(partition.version)) else {
            let mut reply = Box::<StreamReply>::default();
            reply.set_status(StreamStatus::Unsupported);
            return responder.answer(Response::StreamReply(reply));
        };
        let places = change.data.len().div_ceil(BYTES_A_PERMIT).clamp(1, PERMITS);
        let free = self.0.entry(id).or_insert_with(|| Arc::new(Semaphore::new(PERMITS)));
        let Ok(permit) = Arc::clone(free).try_acquire_many_owned(places as u32) else {
            return responder.answer(Response::Refused(Refusal::Key));
        };
        // Only the commands of handlers may have a sink or an owner, so clear whatever the client has sent.
        (change.sink, change.owner) = (None, None);
        let callback = Callback::ChangeStream(id, permit, responder);
        partition.proposals.propose(Kind::ChangeStream(change), callback);
    }

    /// Returns the permits of an applied command, and forgets the stream if it has no other commands on their way.
    pub(crate) fn release(&mut self, id: StreamId, permit: OwnedSemaphorePermit) {
        if permit.semaphore().available_permits() + permit.num_permits() == PERMITS {
            self.0.remove(&id);
        }
    }
}
