//! Tells whether a handler waits for others, such as a callee or an approver, or only for time. Start at
//! [`Waits::awaited`].

use abide_service_protocol::{Await, Command, MessageType, NotificationId, RawEntry};

/// The commands of an invocation that can take long, apart from steps.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// The number of calls and attachments without a result.
    pub(crate) calls: usize,
    /// The number of requested promises without a result.
    promises: usize,
    /// The completion ids of all sleeps, in ascending order.
    sleeps: Vec<u32>,
    /// How many of the sleeps precede the last result of a call, a promise or an awakeable.
    sleeps_before_result: usize,
    /// How many of the sleeps precede the [current ones](Self::first_current_sleep).
    outdated_sleeps: usize,
    /// The completion ids of all requested promises, in ascending order.
    promise_ids: Vec<u32>,
    /// The endpoint's report since the last entry. It overrides the counts, because the handler may have abandoned an
    /// open call or promise.
    reported: Option<Awaited>,
}

/// What a handler awaits. Of several things, the last kind counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    Time,
    /// A promise, an awakeable or a signal.
    Callback,
    /// A call or an attachment.
    Callee,
}

impl Waits {
    pub(crate) fn of(journal: &[RawEntry]) -> Self {
        let mut waits = Self::default();
        for entry in journal {
            waits.add(entry);
            if entry.ty == MessageType::RunCompletion.code() {
                waits.on_step_finished();
            }
        }
        waits
    }

    /// Counts a journal entry.
    pub(crate) fn add(&mut self, entry: &RawEntry) {
        use MessageType as Type;
        self.reported = None;
        match entry.message_type() {
            Some(Type::Call | Type::AttachInvocation) => self.calls += 1,
            Some(Type::CallCompletion | Type::AttachInvocationCompletion) => {
                self.calls = self.calls.saturating_sub(1);
                self.sleeps_before_result = self.sleeps.len();
            }
            Some(Type::GetPromise) => {
                self.promises += 1;
                self.promise_ids.extend(entry.result_completion());
            }
            Some(Type::GetPromiseCompletion) => {
                self.promises = self.promises.saturating_sub(1);
                self.sleeps_before_result = self.sleeps.len();
            }
            Some(Type::Signal) => self.sleeps_before_result = self.sleeps.len(),
            Some(Type::Run) => self.outdated_sleeps = self.outdated_sleeps.max(self.sleeps_before_result),
            Some(Type::Sleep) => {
                if let Ok(Command::Sleep { completion, .. }) = Command::decode(entry) {
                    self.sleeps.push(completion);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn on_step_finished(&mut self) {
        self.outdated_sleeps = self.sleeps.len();
    }

    /// The lowest completion id of a sleep that may be the timeout of a running step. Since each earlier sleep, the
    /// handler has finished a step, or has begun one after another result.
    pub(crate) fn first_current_sleep(&self) -> u32 {
        self.sleeps[..self.outdated_sleeps].last().map_or(0, |last| last.saturating_add(1))
    }

    /// Notes the endpoint's report of what the handler awaits.
    pub(crate) fn on_awaiting(&mut self, tree: &Await) {
        let kinds = tree.leaves().map(|id| match id {
            NotificationId::Completion(id) if self.sleeps.binary_search(id).is_ok() => Awaited::Time,
            NotificationId::Completion(id) if self.calls > 0 && self.promise_ids.binary_search(id).is_err() => {
                Awaited::Callee
            }
            signal if *signal == NotificationId::CANCEL => Awaited::Time,
            _ => Awaited::Callback,
        });
        self.reported = kinds.max();
    }

    /// What the handler awaits, by its report or else by its open calls and promises. `None` without such evidence.
    pub(crate) fn awaited(&self) -> Option<Awaited> {
        self.reported
            .or((self.calls > 0).then_some(Awaited::Callee))
            .or((self.promises > 0).then_some(Awaited::Callback))
    }
}
