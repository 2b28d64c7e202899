//! The notifications in a journal: passing them to running handlers, and resuming suspended ones.

use abide_service_protocol::{Await, MessageClass, Notification, NotificationId, RawEntry};
use abide_types::{Feature, InvocationId};
use bytes::Bytes;

use crate::action::Action;
use crate::apply::Transaction;
use crate::invocations::cancellation::Canceller;
use crate::invocations::repeats::remember_request;
use crate::journal::reads::StoredEntry;
use crate::journal::waits::{Wait, is_ended_by_last_attempt};
use crate::proto::{self, Invocation, SharedValue, Status};
use crate::state::rows::StateValue;
use crate::store::StoreError;

/// Whether an entry of this type is a notification and not a command.
pub fn is_notification(ty: u16) -> bool {
    MessageClass::of(ty) == MessageClass::Notification
}

impl Transaction<'_> {
    /// Appends a notification and passes it to the running handler, or resumes the suspended one.
    /// The caller saves the invocation.
    pub(crate) fn notify(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        notification: Notification,
    ) -> Result<(), StoreError> {
        let notification_id = notification.id.clone();
        self.notify_entry(id, invocation, notification.into_entry(), notification_id)
    }

    /// Like [`Self::notify`], for an entry that is already encoded.
    pub(crate) fn notify_entry(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        entry: RawEntry,
        notification_id: NotificationId,
    ) -> Result<(), StoreError> {
        let (index, entry) = self.append(id, invocation, entry)?;
        self.pass_on(id, invocation, index, entry, notification_id)
    }

    /// Like [`Self::notify`], for a result that may be a shared value. If `shared` is set, it replaces the result in
    /// `notification`, which then only tells a success from a failure.
    pub(crate) fn notify_shared(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        notification: Notification,
        shared: Option<Box<SharedValue>>,
    ) -> Result<(), StoreError> {
        let Some(mut value) = shared else {
            return self.notify(id, invocation, notification);
        };
        let notification_id = notification.id.clone();
        let rest = notification.into_head(value.size);
        value.offset = rest.payload.len() as u32;
        let shared = Some(value);
        let entry = StoredEntry { rest, shared };
        let index = self.append_shared(id, invocation, &entry, &[])?;
        self.pass_on(id, invocation, index, entry, notification_id)
    }

    /// Like [`Self::notify`], for the value of a state entry.
    pub(crate) fn notify_state(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        completion: u32,
        value: Option<StateValue>,
    ) -> Result<(), StoreError> {
        let (inline, shared) = match value {
            Some(StateValue::Shared(value)) => (Some(Bytes::new()), Some(Box::new(value))),
            Some(StateValue::Inline(value)) => (Some(value), None),
            None => (None, None),
        };
        self.notify_shared(id, invocation, Notification::state(completion, inline), shared)
    }

    fn pass_on(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        index: u32,
        entry: StoredEntry,
        notification_id: NotificationId,
    ) -> Result<(), StoreError> {
        match invocation.status() {
            Status::Invoked => self.actions.push(Action::Notify { id: *id, index, entry }),
            Status::Suspended => {
                if self.should_resume(id, invocation, Some(&notification_id))? {
                    self.start(id, invocation);
                }
            }
            Status::Paused if notification_id == NotificationId::CANCEL => self.start(id, invocation),
            Status::Paused | Status::Scheduled | Status::Inboxed | Status::Completed => {}
        }
        Ok(())
    }

    /// Suspends a handler, or starts it again if the journal has what it awaits. The caller saves the invocation.
    pub(crate) fn suspend(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        awaiting: Bytes,
        replayed: u32,
    ) -> Result<(), StoreError> {
        invocation.awaiting = awaiting.clone();
        let has_ended = self.note_suspension(id, invocation, replayed)?;
        if has_ended || self.should_resume(id, invocation, None)? {
            self.start(id, invocation);
            return Ok(());
        }
        self.stop(id, invocation, Status::Suspended)?;
        self.record_suspension(id, invocation, &awaiting)
    }

    /// Notes in the row what a suspending attempt has replayed and awaits. Returns whether that attempt has already
    /// ended the wait.
    fn note_suspension(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
        replayed: u32,
    ) -> Result<bool, StoreError> {
        if !self.has(Feature::StoredAwaits) {
            return Ok(false);
        }
        invocation.replayed = replayed;
        let Ok(tree) = Await::decode(invocation.awaiting.clone()) else {
            return Ok(false);
        };
        invocation.last_awakeable = invocation.last_awakeable.max(tree.last_awakeable());
        is_ended_by_last_attempt(self.store, id, invocation, &tree)
    }

    /// Whether the journal has what the handler awaits.
    ///
    /// `newest` is the notification that was just appended to the journal of a suspended handler. If the handler does
    /// not await it, the journal is not read. `None` means that the handler is just suspending.
    fn should_resume(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        newest: Option<&NotificationId>,
    ) -> Result<bool, StoreError> {
        // The invoker decoded it before it was proposed. If it fails here nevertheless, resume: a
        // spurious wake-up is harmless, a missed one blocks the handler forever.
        let Some(mut wait) = self.waits.take(id, invocation).or_else(|| Wait::of(invocation)) else {
            return Ok(true);
        };
        if newest.is_none_or(|newest| wait.progress.awaits(newest)) {
            wait.catch_up(self.store, id, invocation)?;
            if wait.has_ended() {
                return Ok(true);
            }
        }
        self.waits.put(*id, wait);
        Ok(false)
    }

    pub(crate) fn complete_sleep(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        completion_id: u32,
    ) -> Result<(), StoreError> {
        if invocation.status() != Status::Completed {
            self.notify(id, &mut invocation, Notification::slept(completion_id))?;
            self.save(id, &mut invocation)?;
        }
        Ok(())
    }

    /// Appends a signal to the journal of an invocation.
    ///
    /// The signal is ignored if the invocation is unknown or completed, or if it is for an awakeable of another run. It
    /// is also ignored if the same request was already applied, because clients retry when a failover loses a reply.
    /// See [`crate::invocations::awakeables`] for the answers that restarts need.
    pub(crate) fn signal(&mut self, signal: proto::Signal) -> Result<(), StoreError> {
        use proto::signal::Signal;
        let Some(id) = InvocationId::from_bytes(&signal.id) else {
            return Ok(());
        };
        let name = match signal.signal.clone() {
            Some(Signal::Index(index)) => NotificationId::Signal(index),
            Some(Signal::Name(name)) => NotificationId::NamedSignal(name),
            None => return Ok(()),
        };
        if name == NotificationId::CANCEL {
            return self.cancel(&id, Canceller::of(&signal), false, signal.request_id.clone()).map(drop);
        }
        if name.awakeable().is_some() {
            return self.answer_awakeable(&id, name, signal);
        }
        match self.load(&id)? {
            Some(invocation) => self.append_signal(&id, invocation, name, signal),
            None => Ok(()),
        }
    }

    /// Appends a signal and saves the invocation, unless it has completed or the request is a repetition.
    pub(crate) fn append_signal(
        &mut self,
        id: &InvocationId,
        mut invocation: Invocation,
        name: NotificationId,
        signal: proto::Signal,
    ) -> Result<(), StoreError> {
        if invocation.status() == Status::Completed || !remember_request(&mut invocation, signal.request_id) {
            return Ok(());
        }
        let notification = Notification::signal(name, crate::convert::signal_result(signal.outcome));
        self.notify(id, &mut invocation, notification)?;
        self.save(id, &mut invocation)
    }

    /// Delivers a result to the waiter that its sink names: a handler, a schedule or a stream.
    pub(crate) fn response(&mut self, response: proto::Response) -> Result<(), StoreError> {
        let Some(sink) = response.sink else {
            return Ok(());
        };
        let Some(id) = InvocationId::from_bytes(&sink.invocation) else {
            return Ok(());
        };
        if sink.kind() == proto::SinkKind::Schedule {
            return self.scheduled_run_ended(&id, sink.incarnation, response.outcome, response.is_taken);
        }
        if sink.kind() == proto::SinkKind::Stream {
            return self.close_for_owner(&id, sink.incarnation);
        }
        let Some(mut invocation) = self.load(&id)? else {
            return Ok(());
        };
        if invocation.incarnation != sink.incarnation
            || invocation.status() == Status::Completed
            || self.is_lost(&sink)?
        {
            return Ok(());
        }
        invocation.has_interrupted_callee |= response.is_interrupted;
        let outcome = response.outcome.map(crate::convert::outcome_from_stored);
        let completion_id = sink.completion_id;
        let notification = match (sink.kind(), outcome) {
            (proto::SinkKind::Output, outcome) => Notification::invocation_output(completion_id, outcome),
            (proto::SinkKind::Call, Some(outcome)) => Notification::call(completion_id, outcome),
            (proto::SinkKind::Attach, Some(outcome)) => Notification::attached(completion_id, outcome),
            (proto::SinkKind::Promise, Some(outcome)) => Notification::promise(completion_id, outcome),
            (proto::SinkKind::Schedule | proto::SinkKind::Stream, _) | (_, None) => return Ok(()),
        };
        self.notify_shared(&id, &mut invocation, notification, response.shared_outcome)?;
        self.save(&id, &mut invocation)?;
        Ok(())
    }
}
