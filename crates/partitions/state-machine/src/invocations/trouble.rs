//! Tells the leader which invocations are stuck or have failed, so that it can count them without reading their rows.
//!
//! A [`Trouble`] is derived from a row, and [`super::reports`] tells its changes. Start at [`Trouble::of`].

use abide_types::{DeploymentId, InvocationId, Timestamp};

use crate::action::{OperateOutcome, Trouble, TroubleKind};
use crate::apply::Transaction;
use crate::invocations::lifecycle::is_interruption;
use crate::invocations::retention::{counted_until, listed_status};
use crate::proto::{AttemptFailure, Failure, Invocation, Status, Tally, outcome::Outcome};
use crate::store::StoreError;

/// The most bytes of a failure's message that a [`Trouble`] contains.
const MESSAGE_BYTES_MAX: usize = 1000;

impl Trouble {
    /// Returns the trouble that the row of an invocation shows, or `None` if it has none.
    ///
    /// A retrying invocation is reported only while it is in the backlog. The leader has the other retrying invocations
    /// in memory, where it knows more than their rows show.
    pub fn of(row: &Invocation) -> Option<Self> {
        match listed_status(row)? {
            Status::Invoked => {
                let past = row.deferred.as_ref()?.attempts.as_ref()?;
                let failure = past.last_failure.as_ref().filter(|_| past.streak > 0)?;
                Some(Self::retrying(row, failure, DeploymentId::from_bytes(&past.deployment)))
            }
            Status::Paused => {
                let last = row.last_failure.as_deref();
                let failure = last.and_then(|last| last.failure.as_ref());
                let trouble = Self::new(row, TroubleKind::Paused, failure);
                Some(Self {
                    documented_code: last.map(|failure| failure.documented_code.clone()).unwrap_or_default(),
                    // An invocation that fails before its first step is not pinned, so use the attempt's deployment.
                    deployment: trouble.deployment.or_else(|| DeploymentId::from_bytes(&last?.deployment)),
                    ..trouble
                })
            }
            Status::Completed if row.is_restarted || row.is_dismissed => None,
            Status::Completed => match row.outcome.as_ref()?.outcome.as_ref()? {
                Outcome::Failure(failure) if !is_interruption(row, failure) => Some(Self {
                    since: Timestamp(row.completed_at),
                    until: counted_until(row),
                    ..Self::new(row, TroubleKind::Failed, Some(failure))
                }),
                _ => None,
            },
            Status::Scheduled | Status::Inboxed | Status::Suspended => None,
        }
    }

    /// Returns the trouble of the first invocation that a tally has counted, or `None` if the tally does not count
    /// failures.
    pub fn of_tally(until: Timestamp, tally: &Tally) -> Option<Self> {
        let failures = tally.failures.as_ref()?;
        Some(Self {
            service: tally.service.clone(),
            handler: failures.handler.clone(),
            kind: TroubleKind::Failed,
            failure: Some((failures.code, failures.message.clone())),
            documented_code: String::new(),
            deployment: DeploymentId::from_bytes(&failures.deployment),
            since: Timestamp(failures.since),
            until,
        })
    }

    /// The trouble of an invocation whose last attempt has failed at the deployment `attempted`.
    pub fn retrying(row: &Invocation, failure: &AttemptFailure, attempted: Option<DeploymentId>) -> Self {
        let trouble = Self::new(row, TroubleKind::Retrying, failure.failure.as_ref());
        Self {
            documented_code: failure.documented_code.clone(),
            deployment: trouble.deployment.or(attempted),
            ..trouble
        }
    }

    fn new(row: &Invocation, kind: TroubleKind, failure: Option<&Failure>) -> Self {
        let target = row.target.clone().unwrap_or_default();
        Self {
            service: target.service,
            handler: target.handler,
            kind,
            failure: failure.map(|failure| (failure.code, first_line(&failure.message).to_owned())),
            documented_code: String::new(),
            deployment: row.pinned.as_ref().and_then(|pinned| DeploymentId::from_bytes(&pinned.deployment)),
            since: Timestamp(row.modified_at),
            until: Timestamp(u64::MAX),
        }
    }
}

impl Transaction<'_> {
    /// Takes a failed invocation out of its incident, so that no repair restarts it. Its result stays.
    pub(crate) fn dismiss(&mut self, id: &InvocationId) -> Result<OperateOutcome, StoreError> {
        let Some(mut row) = self.load_retained(id)? else {
            return Ok(OperateOutcome::NotFound);
        };
        if row.status() != Status::Completed {
            return Ok(OperateOutcome::NotCompleted);
        }
        if row.is_dismissed {
            return Ok(OperateOutcome::Done);
        }
        if Trouble::of(&row).is_none() {
            return Ok(OperateOutcome::WrongState);
        }
        self.uncount(id, &row)?;
        row.is_dismissed = true;
        self.count(id, &row)?;
        self.save_unmodified(id, &row)?;
        Ok(OperateOutcome::Done)
    }
}

fn first_line(message: &str) -> &str {
    let message = message.trim_start();
    let kept = &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)];
    kept.lines().next().unwrap_or_default().trim_end()
}
