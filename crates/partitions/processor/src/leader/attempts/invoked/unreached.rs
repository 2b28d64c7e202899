//! Ends a cancelled invocation without an attempt, if none of its attempts has reached a deployment.
//!
//! A handler learns of a cancellation only at a step, so an attempt after an outage would run the cancelled work. Such
//! an invocation has nothing to undo either. A new leader cannot know what the attempts of the former one have done, and
//! lets the handler decide. Start at [`Attempts::end_if_unreached`].

use abide_service_protocol::legacy::CANCELED;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_types::{InvocationId, Lsn};
use bytes::Bytes;

use super::Attempts;
use crate::leader::partition::Partition;
use crate::leader::proposals::{Callback, Proposals};

impl Attempts {
    /// Proposes the end of an invocation that is cancelled, unreached and waiting. No attempt starts meanwhile.
    pub(crate) fn end_if_unreached(&mut self, id: &InvocationId, proposals: &mut Proposals<'_>) {
        if self.active.get(id).is_some_and(|active| active.is_cancelled && active.is_known_to_be_unreached()) {
            self.end_cancelled(id, proposals);
        }
    }

    /// Proposes the end of a cancelled invocation that runs no attempt.
    pub(crate) fn end_cancelled(&mut self, id: &InvocationId, proposals: &mut Proposals<'_>) {
        let Some(start) = self.active.get(id).map(|active| active.start) else {
            return;
        };
        self.ended(id);
        let (code, message) = CANCELED;
        let fail = state::Fail {
            id: Bytes::from(id),
            incarnation: start.incarnation,
            failure: Some(state::Failure { code, message: message.to_owned(), ..Default::default() }),
            start: start.number,
        };
        proposals.propose(Kind::Fail(fail), Callback::None);
    }

    /// Whether no attempt of an invocation in memory or in the backlog has reached a deployment.
    pub(crate) fn is_unreached(&self, partition: &Partition<'_>, id: &InvocationId) -> bool {
        match self.active.get(id) {
            Some(active) => active.is_known_to_be_unreached(),
            None => self.has_led_since(partition.deferred(id).and_then(|deferred| deferred.unreached_until).map(Lsn)),
        }
    }

    /// Whether this leader has written `record`, and thus knows all attempts since.
    pub(super) fn has_led_since(&self, record: Option<Lsn>) -> bool {
        record.is_some_and(|record| record > self.loaded_lsn)
    }
}
