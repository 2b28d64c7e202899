//! Tells whether a handler waits for others, such as a callee or an approver, or only for time. Start at
//! [`Waits::are_for_others`].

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
    /// Whether the handler awaits anything but sleeps, according to the endpoint's last report. `None` if there was no
    /// report since the last entry. A report overrides the counts, because the handler may have abandoned an open
    /// call or promise.
    awaits_others: Option<bool>,
}

impl Waits {
    pub(crate) fn of(journal: &[RawEntry]) -> Self {
        let mut waits = Self::default();
        journal.iter().for_each(|entry| waits.add(entry));
        waits
    }

    /// Counts a journal entry.
    pub(crate) fn add(&mut self, entry: &RawEntry) {
        use MessageType as Type;
        self.awaits_others = None;
        match entry.message_type() {
            Some(Type::Call | Type::AttachInvocation) => self.calls += 1,
            Some(Type::CallCompletion | Type::AttachInvocationCompletion) => {
                self.calls = self.calls.saturating_sub(1);
            }
            Some(Type::GetPromise) => self.promises += 1,
            Some(Type::GetPromiseCompletion) => self.promises = self.promises.saturating_sub(1),
            Some(Type::Sleep) => {
                if let Ok(Command::Sleep { completion, .. }) = Command::decode(entry) {
                    self.sleeps.push(completion);
                }
            }
            _ => {}
        }
    }

    /// Notes the endpoint's report of what the handler awaits.
    pub(crate) fn on_awaiting(&mut self, tree: &Await) {
        self.awaits_others = Some(tree.leaves().any(|id| match id {
            NotificationId::Completion(id) => self.sleeps.binary_search(id).is_err(),
            signal => *signal != NotificationId::CANCEL,
        }));
    }

    /// Whether the endpoint has reported a wait since the last entry, or a call or a promise is open.
    pub(crate) fn is_known(&self) -> bool {
        self.awaits_others.is_some() || self.are_for_others()
    }

    /// Whether the handler awaits something that only another invocation or a client can end.
    pub(crate) fn are_for_others(&self) -> bool {
        self.awaits_others.unwrap_or(0 < self.calls || 0 < self.promises)
    }
}
