//! Ends the request of an attempt early, without losing the result of a step. Start at [`WindDown`].
//!
//! When its request ends, an SDK waits only for the steps that the handler awaits at that moment, and the handler can no
//! longer be cancelled. A node or a runner therefore *winds the request down*. It withholds results, so that the handler
//! begins no further step. It passes on cancellations and timers, and ends the request when no step runs.
//!
//! For example, a handler renders six pages in parallel, and saves each as it completes. It gets none of the six results,
//! and its request ends after the last one. The next attempt finds them in the journal, and saves the pages.

use std::collections::VecDeque;

use abide_service_protocol::{MessageClass, MessageType, Notification, NotificationId, RawEntry};

/// The most memory for the withheld notifications of one attempt. Above it, the handler gets no further ones.
pub const WITHHELD_BYTES_MAX: usize = 1 << 20;

/// What a notification means for a running step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// It can wait for the end of the step.
    Result,
    /// A sleep has ended, which may be the timeout of the step.
    Timer,
    /// The invocation was cancelled.
    Cancellation,
}

impl Urgency {
    /// The urgency of a notification.
    pub fn of(entry: &RawEntry) -> Self {
        let is_cancellation = || Notification::decode(entry).is_ok_and(|signal| signal.id == NotificationId::CANCEL);
        match entry.message_type() {
            Some(MessageType::SleepCompletion) => Self::Timer,
            Some(MessageType::Signal) if is_cancellation() => Self::Cancellation,
            _ => Self::Result,
        }
    }
}

/// Follows the messages of one attempt, and decides when its request can end. `T` is a notification.
///
/// **Invariant:** the handler receives notifications in the order of the journal, and without a gap. Otherwise a race
/// could have another winner in a replay. A cancellation or a timer therefore releases the results before it.
#[derive(Debug)]
pub struct WindDown<T> {
    stage: Stage,
    /// The number of steps without a result.
    open_steps: usize,
    /// Whether the SDK has reported that it only waits. It executes a step only when the handler awaits it, so an open
    /// step need not run.
    is_waiting: bool,
    /// The number of unanswered reads of state. An SDK fails if its request ends during one.
    open_reads: usize,
    /// The notifications that the handler has not received. It may receive the first `released` of them.
    queue: VecDeque<T>,
    released: usize,
    withheld_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    NotBegun,
    Withholding,
    /// A timer or a cancellation has released results.
    Released,
    /// The handler has begun a step after that, so timers release no more results. Otherwise the unused timeouts of a
    /// pool of parallel steps would keep that pool going.
    Prolonged,
    /// The handler gets no further notification.
    CutOff,
}

impl<T> Default for WindDown<T> {
    fn default() -> Self {
        Self {
            stage: Stage::NotBegun,
            open_steps: 0,
            is_waiting: false,
            open_reads: 0,
            queue: VecDeque::new(),
            released: 0,
            withheld_bytes: 0,
        }
    }
}

impl<T> WindDown<T> {
    /// Notes the type of an entry in the journal with which the attempt begins.
    pub fn on_replayed(&mut self, ty: u16) {
        if ty == MessageType::Run.code() {
            self.open_steps += 1;
        } else if ty == MessageType::RunCompletion.code() {
            self.open_steps = self.open_steps.saturating_sub(1);
        }
    }

    /// Notes the type of a later message to the handler.
    pub fn on_input(&mut self, ty: u16) {
        if ty == MessageType::GetStateEphemeralNotification.code() {
            self.open_reads = self.open_reads.saturating_sub(1);
            self.is_waiting = false;
        } else if is_notification(ty) {
            self.is_waiting = false;
        }
    }

    /// Notes the type of a message from the handler.
    pub fn on_output(&mut self, ty: u16) {
        match MessageType::from_code(ty) {
            Some(MessageType::Run) => {
                self.open_steps += 1;
                self.is_waiting = false;
                if self.stage == Stage::Released {
                    self.stage = Stage::Prolonged;
                }
            }
            Some(MessageType::ProposeRunCompletion) => {
                self.open_steps = self.open_steps.saturating_sub(1);
                self.is_waiting = false;
            }
            Some(MessageType::AwaitingOn) => self.is_waiting = true,
            // SDKs end their response only after the request, and report no result after these messages.
            Some(MessageType::End | MessageType::Error | MessageType::Suspension) => self.open_steps = 0,
            Some(MessageType::GetStateEphemeral) => self.open_reads += 1,
            _ => {}
        }
    }

    /// Begins to wind the request down, unless that has begun.
    pub fn begin(&mut self) {
        if self.stage == Stage::NotBegun {
            self.stage = Stage::Withholding;
        }
    }

    /// Winds the request down without any further notification, because the leader or some of its messages are lost.
    pub fn cut_off(&mut self) {
        self.stage = Stage::CutOff;
        self.queue.truncate(self.released);
    }

    /// Whether notifications have to go through [`Self::push`].
    pub fn has_begun(&self) -> bool {
        self.stage != Stage::NotBegun
    }

    /// Takes the next notification, whose payload has `bytes`.
    pub fn push(&mut self, notification: T, urgency: Urgency, bytes: usize) {
        assert!(self.has_begun(), "until then, notifications are sent at once");
        if self.stage == Stage::CutOff {
            return;
        }
        let follows_results = self.queue.len() > self.released;
        let passes = match urgency {
            Urgency::Result => false,
            Urgency::Timer => !follows_results || self.stage != Stage::Prolonged,
            Urgency::Cancellation => true,
        };
        self.queue.push_back(notification);
        self.withheld_bytes += size_of::<T>() + bytes;
        if passes {
            self.released = self.queue.len();
            self.withheld_bytes = 0;
            if follows_results && self.stage == Stage::Withholding {
                self.stage = Stage::Released;
            }
        } else if self.withheld_bytes > WITHHELD_BYTES_MAX {
            self.cut_off();
        }
    }

    /// The next notification that the handler may receive.
    pub fn pop(&mut self) -> Option<T> {
        self.released = self.released.checked_sub(1)?;
        self.queue.pop_front()
    }

    /// Whether the request has to end now.
    pub fn is_complete(&self) -> bool {
        let is_idle = self.open_steps == 0 || self.is_waiting;
        match self.stage {
            Stage::NotBegun => false,
            // The read may never be answered.
            Stage::CutOff => is_idle || self.open_reads > 0,
            Stage::Withholding | Stage::Released | Stage::Prolonged => is_idle && self.open_reads == 0,
        }
    }
}

/// Whether a message to a handler is a notification of the journal, or the acknowledgement that stands for one.
pub fn is_notification(ty: u16) -> bool {
    MessageClass::of(ty) == MessageClass::Notification || ty == MessageType::ProposeRunCompletionAck.code()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays events, and returns what the handler receives. The end of the request names the event that has caused it.
    fn play(script: &str) -> String {
        let mut wind_down = WindDown::default();
        let mut received = Vec::new();
        for event in script.split(' ') {
            match event.trim_end_matches(char::is_numeric) {
                "begin" => wind_down.begin(),
                "cut" => wind_down.cut_off(),
                "replayed" => wind_down.on_replayed(MessageType::Run.code()),
                "step" => wind_down.on_output(MessageType::Run.code()),
                "done" => wind_down.on_output(MessageType::ProposeRunCompletion.code()),
                "waits" => wind_down.on_output(MessageType::AwaitingOn.code()),
                "error" => wind_down.on_output(MessageType::Error.code()),
                "read" => wind_down.on_output(MessageType::GetStateEphemeral.code()),
                "value" => wind_down.on_input(MessageType::GetStateEphemeralNotification.code()),
                "ack" => wind_down.on_input(MessageType::ProposeRunCompletionAck.code()),
                "result" => wind_down.push(event, Urgency::Result, 1),
                "large" => wind_down.push(event, Urgency::Result, WITHHELD_BYTES_MAX),
                "timer" => wind_down.push(event, Urgency::Timer, 1),
                "cancel" => wind_down.push(event, Urgency::Cancellation, 1),
                other => panic!("unknown event {other}"),
            }
            if wind_down.is_complete() {
                received.extend(["end at", event]);
                break;
            }
            received.extend(std::iter::from_fn(|| wind_down.pop()));
        }
        received.join(" ")
    }

    #[test]
    fn a_request_ends_when_no_step_runs() {
        assert_eq!(play("step done begin"), "end at begin");
        assert_eq!(play("step step begin done1 result done2"), "end at done2");
        assert_eq!(play("replayed cut done"), "end at done");
        assert_eq!(play("step cut error"), "end at error");
    }

    #[test]
    fn a_step_runs_only_after_the_handler_has_awaited_it() {
        assert_eq!(play("step step begin done waits"), "end at waits");
        assert_eq!(play("step step done1 waits ack begin done2"), "end at done2");
    }

    #[test]
    fn a_handler_that_continues_no_longer_counts_as_waiting() {
        assert_eq!(play("waits step begin done"), "end at done");
        assert_eq!(play("step step waits done1 begin done2"), "end at done2");
        assert_eq!(play("step read waits value begin done"), "end at done");
    }

    #[test]
    fn timers_and_cancellations_never_overtake_a_result() {
        assert_eq!(play("step begin timer1 result1 timer2 result2"), "timer1 result1 timer2");
        assert_eq!(play("step begin result cancel"), "result cancel");
        assert_eq!(play("step begin large cancel done"), "end at done");
        assert_eq!(play("step cut begin timer done"), "end at done");
    }

    #[test]
    fn unused_timeouts_refill_a_pool_of_steps_only_once() {
        let pool = "step step begin done1 result1 timer1 step done2 result2 timer2";
        assert_eq!(play(&format!("{pool} done3")), "result1 timer1 end at done3");
        assert_eq!(play(&format!("{pool} cancel")), "result1 timer1 result2 timer2 cancel");
    }

    #[test]
    fn a_request_waits_for_a_read_only_if_a_leader_answers_it() {
        assert_eq!(play("read begin value"), "end at value");
        assert_eq!(play("step cut read"), "end at read");
    }
}
