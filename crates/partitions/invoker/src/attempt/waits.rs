//! Counts what a handler has asked for and not received. Start at [`Waits::add`].

use abide_service_protocol::{MessageType, RawEntry};

/// The commands of an invocation that can take long and have no result yet, apart from steps.
#[derive(Debug, Default)]
pub(crate) struct Waits {
    /// Calls and attachments.
    pub(crate) calls: usize,
    promises: usize,
    pub(crate) sleeps: usize,
    /// Whether the endpoint has last said that it waits for a signal or an awakeable.
    pub(crate) has_signal: bool,
}

impl Waits {
    pub(crate) fn of(journal: &[RawEntry]) -> Self {
        let mut waits = Self::default();
        journal.iter().for_each(|entry| waits.add(entry.ty));
        waits
    }

    /// Counts a journal entry with this type code.
    pub(crate) fn add(&mut self, code: u16) {
        use MessageType as Type;
        let (count, change) = match Type::from_code(code) {
            Some(Type::Call | Type::AttachInvocation) => (&mut self.calls, 1),
            Some(Type::CallCompletion | Type::AttachInvocationCompletion) => (&mut self.calls, -1),
            Some(Type::GetPromise) => (&mut self.promises, 1),
            Some(Type::GetPromiseCompletion) => (&mut self.promises, -1),
            Some(Type::Sleep) => (&mut self.sleeps, 1),
            Some(Type::SleepCompletion) => (&mut self.sleeps, -1),
            _ => return,
        };
        *count = count.saturating_add_signed(change);
    }

    /// Whether one of them ends only through another invocation or a client.
    pub(crate) fn are_for_others(&self) -> bool {
        0 < self.calls || 0 < self.promises || self.has_signal
    }
}
