//! What came of the one-way calls and the cancellations with which a handler has reacted to a failure.
//!
//! A journal shows that a refund was sent, or that a charge was cancelled. Only the rows of those calls show their
//! outcomes. Start at [`Planner::unconfirmed_calls`].

use abide_partition_client::api::Outcome;
use abide_partition_client::scan::ScanError;

use super::planner::Planner;
use super::steps::Steps;

/// A call that has not had the effect which the journal of its sender suggests, or may not have had it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UnconfirmedCall {
    /// The position of the call in that journal.
    pub(super) index: u32,
    /// Its handler.
    pub(super) name: String,
    pub(super) fate: Fate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Failed,
    Unfinished,
    /// Its result is no longer stored.
    Expired,
    /// It has succeeded, although the handler has cancelled it.
    CancelledTooLate,
}

impl UnconfirmedCall {
    /// A sentence about its sender, without the subject.
    pub(super) fn fact(&self) -> String {
        let name = &self.name;
        match self.fate {
            Fate::Failed => format!("has sent '{name}', but that call has failed"),
            Fate::Unfinished => format!("has sent '{name}', but that call has not ended"),
            Fate::Expired => format!("has sent '{name}', but the result of that call has expired"),
            Fate::CancelledTooLate => format!("has cancelled '{name}' too late: that call has succeeded"),
        }
    }
}

impl Planner<'_> {
    /// Returns them in the order of the journal.
    pub(super) async fn unconfirmed_calls(&self, steps: &Steps) -> Result<Vec<UnconfirmedCall>, ScanError> {
        let mut found = Vec::new();
        let Some(reaction) = &steps.reaction else {
            return Ok(found);
        };
        for (id, call) in &steps.callees {
            let is_cancelled = steps.cancelled.contains(id);
            let is_sent_in_reaction = call.completion.is_none() && reaction.index <= call.index;
            let Some(name) = steps.name_of_callee(*id).filter(|_| is_cancelled || is_sent_in_reaction) else {
                continue;
            };
            let outcome = self.latest(*id).await?.map(|callee| callee.info.outcome);
            let fate = match (is_cancelled, outcome) {
                (true, Some(Some(Outcome::Value(_)))) => Fate::CancelledTooLate,
                (true, _) | (false, Some(Some(Outcome::Value(_)))) => continue,
                (false, Some(Some(Outcome::Failure(_)))) => Fate::Failed,
                (false, Some(None)) => Fate::Unfinished,
                (false, None) => Fate::Expired,
            };
            found.push(UnconfirmedCall { index: call.index, name: name.to_owned(), fate });
        }
        found.sort_by_key(|call| call.index);
        Ok(found)
    }
}
