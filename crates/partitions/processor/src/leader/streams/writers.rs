//! Proposes the commands that clients send to streams.
//!
//! Appends start no attempts, so the scheduler cannot limit them, but they share the queue of commands with calls. Each
//! stream can therefore have only 64 commands or 8 MiB on their way into the log. Start at [`Writers::propose`].

use abide_clock::random::HashMap;
use abide_memory::{MemoryPool, Reservation};
use abide_partition_client::protocol::Response;
use abide_partition_client::{Refusal, Responder};
use abide_state_machine::proto::{ChangeStream, command::Kind};
use abide_state_machine::streams::StreamId;

use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;

const BYTES_MAX: usize = 8 << 20;
const COMMANDS_MAX: usize = 64;

/// A pool for each stream that has commands on their way into the log.
#[derive(Default)]
pub(crate) struct Writers(HashMap<StreamId, MemoryPool>);

impl Writers {
    /// Proposes a command, unless too many wait for its stream.
    pub(crate) fn propose(
        &mut self,
        partition: &mut Partition<'_>,
        mut change: Box<ChangeStream>,
        responder: Responder,
    ) {
        let Some(id) = StreamId::from_bytes(&change.id) else {
            return responder.answer(Response::Stopped("invalid stream id".to_owned()));
        };
        let pool = self.0.entry(id).or_insert_with(|| MemoryPool::new("appends", BYTES_MAX));
        let Some(memory) = pool.try_reserve(change.data.len().max(BYTES_MAX / COMMANDS_MAX)) else {
            return responder.answer(Response::Refused(Refusal::Key));
        };
        // Only the commands of handlers may have a sink or an owner, so clear whatever the client has sent.
        change.sink = None;
        change.owner = None;
        let callback = Callback::ChangeStream(id, memory, responder);
        partition.proposals.propose(Kind::ChangeStream(change), callback);
    }

    /// Frees the memory of an applied command, and forgets the stream if it has no other commands on their way.
    pub(crate) fn release(&mut self, id: StreamId, memory: Reservation) {
        drop(memory);
        if self.0.get(&id).is_some_and(|pool| pool.used() == 0) {
            self.0.remove(&id);
        }
    }
}
