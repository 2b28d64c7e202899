//! Answers requests that change nothing: results and descriptions of invocations.
//!
//! "Not found" and "not ready" need a leader that is [`LeaderCertainty::Confirmed`]: a deposed leader does not know what its
//! successor has accepted. Start at [`answer`].

use abide_partition_client::Responder;
use abide_partition_client::api::InvocationInfo;
use abide_partition_client::describe_attempted;
use abide_partition_client::protocol::{Request, Response};
use abide_probe::{self as probe, Probe};
use abide_state_machine::proto::{self as state, Status, command::Kind};
use abide_state_machine::{HasOutcome as _, StoreError, is_forgotten, key_expires_at};
use abide_types::{InvocationId, InvocationTarget};

use super::results::Answer;
use super::waiters::Waiters;
use crate::leader::attempts::invoked::Attempts;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;
use crate::leader::rows::read_invocation;

/// Whether this node is known to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaderCertainty {
    /// Another leader may have taken over without this one noticing.
    Assumed,
    /// A record of this leader was committed after the request arrived.
    Confirmed,
}

/// Answers a query. If the answer needs a confirmed leader, proposes a no-op instead, and runs again when that is
/// applied.
pub(crate) fn answer(
    partition: &mut Partition<'_>,
    attempts: &mut Attempts,
    waiters: &mut Waiters,
    request: Request,
    responder: Responder,
    leadership: LeaderCertainty,
) -> Result<(), StoreError> {
    let expiry = partition.context.expiry();
    let confirmed = leadership == LeaderCertainty::Confirmed;
    let response = match &request {
        Request::Attach(id) | Request::Output(id) => {
            let wait = matches!(request, Request::Attach(_));
            match read_invocation(partition.store, id)? {
                // An expired result is hidden only from clients that do not wait. A waiting client may have sent its
                // request before the result expired.
                Some(row) if !wait && is_forgotten(&row, expiry) => Some(Response::NotFound),
                Some(row) if row.status() == Status::Completed => {
                    waiters.results.answer(partition, retained(row, wait), responder);
                    return Ok(());
                }
                Some(_) if wait => {
                    waiters.wait(*id, responder, &mut partition.deadlines);
                    attempts.note_awaited(*id, &mut partition.deadlines);
                    return Ok(());
                }
                row => confirmed.then_some(match row {
                    Some(_) => Response::NotReady,
                    None => Response::NotFound,
                }),
            }
        }
        Request::Get(id) => match read_invocation(partition.store, id)? {
            Some(row) if !is_forgotten(&row, expiry) => {
                Some(Response::Infos(vec![describe(partition, attempts, *id, &row)]))
            }
            _ => confirmed.then_some(Response::NotFound),
        },
        _ => Some(Response::NotLeader),
    };
    match response {
        Some(response) => responder.answer(response),
        None => {
            probe::reached(Probe::LeadershipConfirmed);
            let command = Kind::no_op();
            let callback = Callback::Read(Box::new(request), responder);
            partition.proposals.propose(command, callback);
        }
    }
    Ok(())
}

/// The result of a completed invocation.
fn retained(mut row: state::Invocation, is_awaited: bool) -> Answer {
    Answer {
        outcome: row.take_outcome().unwrap_or_default(),
        expires_at: Some(key_expires_at(&row)),
        target: InvocationTarget::from(&row.target.unwrap_or_default()),
        is_awaited,
    }
}

fn describe(
    partition: &Partition<'_>,
    attempts: &Attempts,
    id: InvocationId,
    row: &state::Invocation,
) -> InvocationInfo {
    let attempt = attempts.describe(&id, row.deferred.as_deref(), partition.context.now());
    describe_attempted(id, partition.id, row, &attempt.unwrap_or_default())
}
