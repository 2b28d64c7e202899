//! Answers an awakeable as the versions before 8 do, in which no restart receives the answer.

use abide_service_protocol::NotificationId;
use abide_types::{Feature, InvocationId};

use crate::apply::Transaction;
use crate::proto::Signal;
use crate::store::StoreError;

impl Transaction<'_> {
    /// Passes an answer to the invocation with this id. Since version 7, the answer must name its run.
    pub(crate) fn answer_only_owner(
        &mut self,
        id: &InvocationId,
        name: NotificationId,
        signal: Signal,
    ) -> Result<(), StoreError> {
        let Some(invocation) = self.load(id)? else {
            return Ok(());
        };
        if self.has(Feature::DistinctRuns) && signal.run != invocation.run {
            return Ok(());
        }
        self.append_signal(id, invocation, name, signal)
    }
}
