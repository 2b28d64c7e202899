//! Proposes the commands that clients send to streams.
//!
//! Appends start no attempts, so the scheduler never sees them. They share the queue of commands with calls, though.
//! Each stream can therefore have only 64 commands or 8 MiB on their way into the log. Start at [`Writers::propose`].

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

const PLACES: usize = 64;
/// A command takes one place for each multiple of this size.
const BYTES_A_PLACE: usize = 128 << 10;

/// The free places of the streams that have commands on their way.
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
        let places = change.data.len().div_ceil(BYTES_A_PLACE).clamp(1, PLACES);
        let free = self.0.entry(id).or_insert_with(|| Arc::new(Semaphore::new(PLACES)));
        let Ok(permit) = Arc::clone(free).try_acquire_many_owned(places as u32) else {
            return responder.answer(Response::Refused(Refusal::Key));
        };
        // Only handlers have these.
        (change.sink, change.owner) = (None, None);
        let callback = Callback::ChangeStream(id, permit, responder);
        partition.proposals.propose(Kind::ChangeStream(change), callback);
    }

    /// A command is applied.
    pub(crate) fn release(&mut self, id: StreamId, permit: OwnedSemaphorePermit) {
        if permit.semaphore().available_permits() + permit.num_permits() == PLACES {
            self.0.remove(&id);
        }
    }
}
