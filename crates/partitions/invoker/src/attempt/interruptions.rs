//! Decides which notifications end a hold. Start at [`Interruptions::includes`].
//!
//! An orphan receives no notifications, so only a new attempt can react to a cancellation or a timeout. But that attempt
//! repeats the running step if the handler still awaits it. SDKs never cancel the timer of a timeout, so the hold has to
//! ignore those that earlier steps have left behind.

use std::sync::atomic::{AtomicU32, Ordering};

use abide_orphans::Urgency;
use abide_service_protocol::{Notification, NotificationId, RawEntry};

/// What the handler of a held invocation must get before its step ends.
pub(super) struct Interruptions {
    /// Without a stream, nothing interrupts a step. A compensation must not overtake it merely because the leader has
    /// moved.
    is_streaming: bool,
    /// See [`Waits::first_current_sleep`](super::waits::Waits::first_current_sleep). It grows while a tail is read.
    first_current_sleep: AtomicU32,
}

impl Interruptions {
    pub(super) fn new(is_streaming: bool, first_current_sleep: u32) -> Self {
        Self { is_streaming, first_current_sleep: AtomicU32::new(first_current_sleep) }
    }

    pub(super) fn ignore_sleeps_before(&self, completion: u32) {
        self.first_current_sleep.store(completion, Ordering::Relaxed);
    }

    /// Whether a notification ends the hold.
    pub(super) fn includes(&self, entry: &RawEntry) -> bool {
        match Urgency::of(entry) {
            _ if !self.is_streaming => false,
            Urgency::Result => false,
            Urgency::Cancellation => true,
            Urgency::Timer => {
                let first = self.first_current_sleep.load(Ordering::Relaxed);
                let id = Notification::decode(entry).map(|notification| notification.id);
                matches!(id, Ok(NotificationId::Completion(completion)) if completion >= first)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_service_protocol::{MessageType, proto};
    use prost::Message as _;

    use super::*;
    use crate::attempt::waits::Waits;

    /// Whether the end of the journal's last sleep ends a hold.
    fn timer_interrupts(types: &[MessageType]) -> bool {
        let mut last_sleep = 0;
        let mut journal = Vec::new();
        for ty in types {
            last_sleep += u32::from(*ty == MessageType::Sleep);
            let sleep = proto::SleepCommand { result_completion_id: last_sleep, ..Default::default() };
            journal.push(RawEntry { ty: ty.code(), payload: sleep.encode_to_vec().into() });
        }
        let interruptions = Interruptions::new(true, Waits::of(&journal).first_current_sleep());
        interruptions.includes(&Notification::slept(last_sleep).into_entry())
    }

    #[test]
    fn only_the_timeout_of_the_running_step_ends_a_hold() {
        use MessageType::{Call, CallCompletion, Run, RunCompletion, Signal, Sleep};
        assert!(timer_interrupts(&[Run, Sleep]));
        assert!(timer_interrupts(&[Sleep, Run]));
        assert!(timer_interrupts(&[Run, Sleep, RunCompletion, Run, Sleep]));
        assert!(timer_interrupts(&[Call, Run, Sleep, CallCompletion]));
        assert!(!timer_interrupts(&[Run, Sleep, RunCompletion, Run]));
        assert!(!timer_interrupts(&[Call, Sleep, CallCompletion, Run]));
        assert!(!timer_interrupts(&[Sleep, Signal, Run]));
    }

    #[test]
    fn a_cancellation_ends_a_hold_only_with_streaming() {
        let cancellation = Notification::cancel().into_entry();
        assert!(Interruptions::new(true, 0).includes(&cancellation));
        assert!(!Interruptions::new(false, 0).includes(&cancellation));
    }
}
