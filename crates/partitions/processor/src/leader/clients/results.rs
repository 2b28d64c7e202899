//! Answers clients with the results of invocations. Start at [`Results::answer`].
//!
//! A large result is read in a separate task, as soon as the node has [memory](crate::node::value_memory) for it.

use abide_partition_client::Responder;
use abide_partition_client::api::{Finished, HeldMemory, Outcome};
use abide_partition_client::protocol::{Response, WAIT_MAX};
use abide_state_machine::{Lookup, StoreError, StoredOutcome, outcome_from_stored};
use abide_types::{InvocationTarget, Timestamp, error_chain};
use tokio::task::JoinSet;

use crate::leader::partition::Partition;
use crate::node::value_memory::FREE_BYTES;

/// A result whose value is not read yet.
pub(crate) struct Answer {
    pub(crate) outcome: StoredOutcome,
    pub(crate) expires_at: Option<Timestamp>,
    pub(crate) target: InvocationTarget,
    /// Whether the client waits for the end of the invocation, and therefore understands [`Response::Pending`].
    pub(crate) is_awaited: bool,
}

impl Answer {
    fn read(self, rows: &impl Lookup) -> Result<Finished, StoreError> {
        Ok(Finished {
            outcome: outcome_from_stored(self.outcome.read(rows)?),
            expires_at: self.expires_at,
            target: self.target,
            memory: HeldMemory::default(),
        })
    }
}

/// The tasks that wait for memory and then send large results. They are cancelled when the leader stops, and their
/// clients ask the next leader.
#[derive(Default)]
pub(crate) struct Results(JoinSet<()>);

impl Results {
    /// Sends a small result at once, and a large one when memory is available. If none is available within
    /// [`WAIT_MAX`], tells the client to ask again.
    pub(crate) fn answer(&mut self, partition: &Partition<'_>, answer: Answer, responder: Responder) {
        let size = answer.outcome.shared_size();
        if size <= FREE_BYTES {
            let finished = answer.read(partition.store);
            return responder.answer(finished.map_or_else(unreadable, Response::Finished));
        }
        let memory = &partition.context.value_memory;
        let pool = match responder {
            Responder::Local(_) => memory.for_clients.clone(),
            Responder::Remote(_) => memory.for_peers.clone(),
        };
        let reader = partition.store.reader();
        while self.0.try_join_next().is_some() {}
        self.0.spawn(async move {
            match abide_clock::timeout(WAIT_MAX, pool.reserve(size)).await {
                Ok(_) if responder.is_known_to_be_gone() => {}
                Ok(reservation) => match answer.read(&reader) {
                    Ok(finished) => send(finished, HeldMemory::new(reservation), responder),
                    Err(error) => responder.answer(unreadable(error)),
                },
                Err(_) if answer.is_awaited => responder.answer(Response::Pending),
                Err(_) => responder.answer(Response::Overloaded),
            }
        });
    }
}

fn send(mut finished: Finished, reservation: HeldMemory, responder: Responder) {
    match (responder, &mut finished.outcome) {
        (Responder::Remote(reply), _) => {
            reply.send(reservation.attach_to(Response::Finished(finished).encode()));
        }
        (local, Outcome::Value(value)) => {
            *value = reservation.attach_to(std::mem::take(value));
            local.answer(Response::Finished(finished));
        }
        (local, Outcome::Failure(_)) => {
            finished.memory = reservation;
            local.answer(Response::Finished(finished));
        }
    }
}

/// Returns the response for a result that cannot be read, after which the client repeats its request. The store has
/// noted the damage to its files, so another replica soon leads if one is intact.
#[expect(clippy::needless_pass_by_value, reason = "for `map_or_else`")]
fn unreadable(error: StoreError) -> Response {
    Response::Stopped(error_chain(&error))
}
