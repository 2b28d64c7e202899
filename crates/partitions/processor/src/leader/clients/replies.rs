//! Runs the callbacks of commands that are applied: answers their clients.

use std::sync::atomic::Ordering;

use abide_partition_client::Responder;
use abide_partition_client::api::{Accepted, Finished, HeldMemory, IngestOutcome, Outcome};
use abide_partition_client::protocol::Response;
use abide_service_protocol::Failure;
use abide_state_machine::{Invoked, Reply, StoreError};
use abide_types::{HandlerKind, InvocationId, InvocationTarget};

use super::queries::{self, LeaderCertainty};
use super::results::Answer;
use super::waiters::Waiters;
use crate::leader::partition::Partition;
use crate::leader::parts::Parts;
use crate::leader::proposals::Callback;
use crate::leader::streams::Readers;

/// Runs the callback of an applied command. `reply` is what the state machine returned for it.
pub(crate) fn on_applied(
    partition: &mut Partition<'_>,
    parts: &mut Parts<'_>,
    reply: Reply,
    callback: Callback,
) -> Result<(), StoreError> {
    let attempts = &mut parts.attempts;
    let waiters = &mut parts.waiters;
    match (callback, reply) {
        (callback, Reply::Repeat(command)) => partition.proposals.propose(*command, callback),
        (Callback::Invoke { id, target, wait, call, responder }, Reply::Invoked(invoked)) => {
            match call.filter(|_| invoked.is_created) {
                // The client left before the command was applied, so the notice of its departure came too early to have
                // an effect. The invocation therefore counts as a send.
                _ if responder.is_known_to_be_gone() => return Ok(()),
                Some(call) => attempts.scheduler.accept(id, call),
                None if wait => attempts.note_awaited(id, &mut partition.deadlines),
                None => {}
            }
            if wait {
                answer_caller(partition, waiters, id, *target, invoked, responder)
            } else {
                responder.answer(Response::Accepted(Accepted { new: invoked.new, execute_at: invoked.execute_at }))
            }
        }
        (Callback::Ingest { known, responder }, reply) => {
            if !matches!(reply, Reply::Invoked(invoked) if invoked.new) {
                known.fetch_add(1, Ordering::Relaxed);
            }
            if let Some(responder) = responder {
                responder.answer(Response::IngestOutcome(IngestOutcome { known: known.load(Ordering::Relaxed) }));
            }
        }
        (Callback::Wake(key, responder), reply) => {
            parts.timers.disarm(&key);
            responder.answer(response_to(reply));
        }
        (Callback::Reply(responder), reply) => responder.answer(response_to(reply)),
        (Callback::ChangeStream(id, memory, responder), reply) => {
            parts.stream_writers.release(id, memory);
            responder.answer(response_to(reply));
        }
        (Callback::ReadStream(request, responder), _) => Readers::answer(partition, &request, responder),
        (Callback::Read(request, responder), _) => {
            queries::answer(partition, attempts, waiters, *request, responder, LeaderCertainty::Confirmed)?;
        }
        (Callback::Effects(id, start, _), _) => {
            if attempts.get(&id).is_some_and(|attempt| attempt.start == start) {
                attempts.scheduler.release(&id);
            }
        }
        // The state machine ignored an invalid command. Clients of this version do not send any.
        (Callback::Invoke { responder, .. }, _) => {
            responder.answer(Response::Stopped("invalid command".to_owned()));
        }
        (Callback::None, _) => {}
    }
    Ok(())
}

fn response_to(reply: Reply) -> Response {
    match reply {
        Reply::OperateOutcome(outcome) => Response::OperateOutcome(outcome),
        Reply::RestartOutcome(outcome) => Response::RestartOutcome(outcome),
        Reply::ScheduleOutcome(outcome) => Response::ScheduleOutcome(outcome),
        Reply::Stream(reply) => Response::StreamReply(reply),
        Reply::None | Reply::Invoked(_) | Reply::Repeat(_) => Response::Done,
    }
}

/// Answers a client that waits for the result of an invocation, now or when the invocation ends.
fn answer_caller(
    partition: &mut Partition<'_>,
    waiters: &mut Waiters,
    id: InvocationId,
    target: InvocationTarget,
    invoked: Invoked,
    responder: Responder,
) {
    if target.handler_kind == HandlerKind::Workflow && !invoked.new {
        let failure = Failure::new(409, "the workflow method was already invoked");
        responder.answer(Response::Finished(Finished {
            outcome: Outcome::Failure(failure),
            expires_at: None,
            target,
            memory: HeldMemory::default(),
        }));
    } else if let Some(finished) = invoked.finished {
        let answer = Answer {
            outcome: finished.outcome,
            // A client that repeats its request after a change of leader still counts as the creator. This is its first
            // answer, so it has no time of expiry.
            expires_at: (!invoked.new).then_some(finished.expires_at),
            target,
            is_awaited: true,
        };
        waiters.results.answer(partition, answer, responder);
    } else {
        waiters.wait(id, responder, &mut partition.deadlines);
    }
}
