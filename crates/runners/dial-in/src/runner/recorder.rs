//! Keeps the part of an attempt's response that may not be committed. Start at [`Recorder`].
//!
//! A leader confirms the result of a step only after its commit, and in the order of the results. Each confirmation in
//! the request therefore lets the runner drop the response up to the oldest unconfirmed result.

use std::collections::VecDeque;
use std::sync::Arc;

use abide_clock::{Instant, now};
use abide_memory::MemoryPool;
use abide_orphans::Tail;
use abide_service_protocol::frame::HEADER_LENGTH;
use abide_service_protocol::{MessageClass, MessageType};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::relay::Observer;

/// Follows both directions of one attempt.
pub(super) struct Recorder<'a> {
    /// `None` if the attempt cannot outlive its leader.
    pub(super) tail: Option<Arc<Tail>>,
    memory: &'a MemoryPool,
    stopping: &'a CancellationToken,
    state: Mutex<State>,
}

struct State {
    request: Frames,
    response: Frames,
    /// For each unconfirmed result, the offset of its end, and the number of commands since the result before it.
    results: VecDeque<(u64, u32)>,
    /// The number of commands since the last result.
    commands: u32,
    /// The number of steps that have begun and have no result.
    open_steps: u32,
    active_at: Instant,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(tail: Option<Arc<Tail>>, memory: &'a MemoryPool, stopping: &'a CancellationToken) -> Self {
        let state = State {
            request: Frames::default(),
            response: Frames::default(),
            results: VecDeque::new(),
            commands: 0,
            open_steps: 0,
            active_at: now(),
        };
        Self { tail, memory, stopping, state: Mutex::new(state) }
    }

    /// When data has last passed in either direction.
    pub(super) fn active_at(&self) -> Instant {
        self.state.lock().active_at
    }

    pub(super) fn has_unconfirmed_result(&self) -> bool {
        !self.state.lock().results.is_empty()
    }
}

impl Observer for Recorder<'_> {
    fn on_request(&self, data: &[u8]) -> bool {
        let State { request, response, results, open_steps, active_at, .. } = &mut *self.state.lock();
        *active_at = now();
        let Some(tail) = &self.tail else { return true };
        // A handler that has answered has read its journal. Without further input, it suspends before its next step.
        let has_answered = response.offset > 0;
        let may_end = has_answered && request.is_between_frames() && self.stopping.is_cancelled();
        if may_end && !(*open_steps > 0 && can_interrupt_step(data)) {
            return false;
        }
        request.advance(data, |ty, _| {
            *open_steps += u32::from(ty == MessageType::Run.code());
            if !has_answered && ty == MessageType::RunCompletion.code() {
                *open_steps = open_steps.saturating_sub(1);
            }
            let confirms =
                [MessageType::RunCompletion, MessageType::ProposeRunCompletionAck].map(MessageType::code).contains(&ty);
            let class = MessageClass::of(ty);
            tail.count_received(
                (class == MessageClass::Command).into(),
                (confirms || class == MessageClass::Notification).into(),
            );
            if confirms && let Some((end, commands)) = results.pop_front() {
                tail.trim(end, commands);
            }
        });
        true
    }

    fn on_response(&self, data: &[u8]) {
        let State { response, results, commands, open_steps, active_at, .. } = &mut *self.state.lock();
        *active_at = now();
        let Some(tail) = &self.tail else { return };
        tail.push(data, self.memory);
        response.advance(data, |ty, end| {
            *commands += u32::from(MessageClass::of(ty) == MessageClass::Command);
            *open_steps += u32::from(ty == MessageType::Run.code());
            if ty == MessageType::ProposeRunCompletion.code() {
                *open_steps = open_steps.saturating_sub(1);
                results.push_back((end, std::mem::take(commands)));
            }
        });
    }
}

/// Whether `data` begins with a frame that may be a cancellation or a timeout.
fn can_interrupt_step(data: &[u8]) -> bool {
    [MessageType::Signal, MessageType::SleepCompletion].iter().any(|ty| data.starts_with(&ty.code().to_be_bytes()))
}

/// Finds the frames in a stream, without keeping their payloads.
#[derive(Default)]
struct Frames {
    /// The number of bytes so far.
    offset: u64,
    /// The current frame's header, as far as it has arrived: 16 bits of type, 16 of flags and 32 of length.
    header: u64,
    header_bytes: usize,
    payload_left: usize,
}

impl Frames {
    fn is_between_frames(&self) -> bool {
        self.header_bytes == 0
    }

    /// Calls `on_frame` with the type and the end offset of each frame that `data` completes.
    fn advance(&mut self, mut data: &[u8], mut on_frame: impl FnMut(u16, u64)) {
        while let Some(byte) = data.first() {
            let mut taken = 1;
            if self.header_bytes < HEADER_LENGTH {
                self.header = self.header << 8 | u64::from(*byte);
                self.header_bytes += 1;
                self.payload_left = self.header as u32 as usize;
            } else {
                taken = self.payload_left.min(data.len());
                self.payload_left -= taken;
            }
            data = &data[taken..];
            self.offset += taken as u64;
            if self.header_bytes == HEADER_LENGTH && self.payload_left == 0 {
                self.header_bytes = 0;
                on_frame((self.header >> 48) as u16, self.offset);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use MessageType::{Input, ProposeRunCompletion, ProposeRunCompletionAck, Run, RunCompletion, Start};
    use abide_orphans::Order;
    use abide_service_protocol::{RawEntry, frame};
    use bytes::{Bytes, BytesMut};

    use super::*;

    fn frames(types: &[MessageType]) -> Bytes {
        let mut out = BytesMut::new();
        for ty in types {
            let payload = if *ty == Run { "" } else { "payload" };
            frame::put_entry(&RawEntry { ty: ty.code(), payload: payload.into() }, &mut out);
        }
        out.freeze()
    }

    #[tokio::test]
    async fn the_tail_begins_after_the_last_confirmed_result_however_the_data_is_split() {
        let memory = MemoryPool::new("tails", 1000);
        let stopping = CancellationToken::new();
        for size in 1..40 {
            let tail = Arc::new(Tail::default());
            let recorder = Recorder::new(Some(Arc::clone(&tail)), &memory, &stopping);
            assert!(frames(&[Start, Input, Run, RunCompletion]).chunks(size).all(|data| recorder.on_request(data)));
            for data in frames(&[Run, Run, ProposeRunCompletion, Run, ProposeRunCompletion]).chunks(size) {
                recorder.on_response(data);
            }
            assert!(frames(&[ProposeRunCompletionAck]).chunks(size).all(|data| recorder.on_request(data)));
            let chunk = tail.read(&Order::default()).await;
            assert_eq!((chunk.data, chunk.commands, chunk.notifications), (frames(&[Run, ProposeRunCompletion]), 4, 2));
        }
    }

    #[test]
    fn a_stopping_runner_passes_the_journal_but_no_later_result() {
        let memory = MemoryPool::new("tails", 1000);
        let stopping = CancellationToken::new();
        stopping.cancel();
        let recorder = Recorder::new(Some(Arc::default()), &memory, &stopping);
        assert!(recorder.on_request(&frames(&[Start, Input])));
        recorder.on_response(&frames(&[Run, ProposeRunCompletion]));
        assert!(!recorder.on_request(&frames(&[RunCompletion])));
    }

    #[test]
    fn a_stopping_runner_passes_cancellations_and_timeouts_only_during_a_step() {
        let memory = MemoryPool::new("tails", 1000);
        let stopping = CancellationToken::new();
        stopping.cancel();
        for interruption in [MessageType::Signal, MessageType::SleepCompletion] {
            let recorder = Recorder::new(Some(Arc::default()), &memory, &stopping);
            assert!(recorder.on_request(&frames(&[Start, Input, Run, RunCompletion])));
            recorder.on_response(&frames(&[Run]));
            assert!(recorder.on_request(&frames(&[interruption])));
            recorder.on_response(&frames(&[ProposeRunCompletion]));
            assert!(!recorder.on_request(&frames(&[interruption])));
        }
    }
}
