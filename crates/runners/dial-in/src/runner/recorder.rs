//! Keeps the part of an attempt's response that may not be committed, and winds its request down. Start at [`Recorder`].
//!
//! A leader confirms the result of a step only after its commit, and in the order of the results. Each confirmation in
//! the request therefore lets the runner drop the response up to the oldest unconfirmed result.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use abide_clock::{Instant, now};
use abide_memory::MemoryPool;
use abide_orphans::{Tail, Urgency, WITHHELD_BYTES_MAX, WindDown, is_notification};
use abide_service_protocol::frame::{HEADER_LENGTH, put_entry};
use abide_service_protocol::{FrameDecoder, MessageClass, MessageType, RawEntry};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::relay::Observer;

/// Follows both directions of one attempt.
pub(super) struct Recorder<'a> {
    /// `None` if the attempt cannot outlive its leader.
    pub(super) tail: Option<Arc<Tail>>,
    memory: &'a MemoryPool,
    /// Cancelled when the runner or the program stops.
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
    active_at: Instant,
    wind_down: WindDown<RawEntry>,
    /// Whether the request has to wind down as soon as it can.
    is_due: bool,
    /// Whether the request has to end, even during a step.
    must_end: bool,
    /// Splits the request during the wind-down. `None` before that, and after a frame that is too large to withhold.
    decoder: Option<Box<FrameDecoder>>,
    /// The frames from the decoder that are not notifications, such as the answer to a read of state.
    answers: VecDeque<RawEntry>,
    /// Wakes the sender of the request.
    waker: Waker,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(tail: Option<Arc<Tail>>, memory: &'a MemoryPool, stopping: &'a CancellationToken) -> Self {
        let state = State {
            request: Frames::default(),
            response: Frames::default(),
            results: VecDeque::new(),
            commands: 0,
            active_at: now(),
            wind_down: WindDown::default(),
            is_due: false,
            must_end: false,
            decoder: None,
            answers: VecDeque::new(),
            waker: Waker::noop().clone(),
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

    /// Ends the request when no step runs.
    pub(super) fn wind_down(&self) {
        let mut state = self.state.lock();
        state.is_due = true;
        state.waker.wake_by_ref();
    }

    /// Ends the request after its current frame, even during a step.
    pub(super) fn end_request(&self) {
        let mut state = self.state.lock();
        state.must_end = true;
        state.waker.wake_by_ref();
    }

    /// Winds down the request of an attempt that has lost its leader. Ready when the request can end.
    pub(super) fn poll_orphan(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        state.wind_down.cut_off();
        state.waker.clone_from(cx.waker());
        // A handler that has not answered may still wait for the rest of its journal.
        let may_end = state.must_end || !state.has_answered() || state.wind_down.is_complete();
        if may_end { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Observer for Recorder<'_> {
    fn on_request(&self, data: &Bytes) -> bool {
        let mut state = self.state.lock();
        state.active_at = now();
        let Some(tail) = &self.tail else { return true };
        state.is_due |= state.has_answered() && self.stopping.is_cancelled();
        state.begin_if_due();
        if state.wind_down.has_begun() {
            state.withhold(data.clone());
            return false;
        }
        state.on_passed(data, tail);
        true
    }

    fn poll_request(&self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(tail) = &self.tail else { return Poll::Pending };
        let mut state = self.state.lock();
        state.begin_if_due();
        if state.wind_down.is_complete() || state.must_end && state.request.is_between_frames() {
            return Poll::Ready(None);
        }
        let Some(entry) = state.answers.pop_front().or_else(|| state.wind_down.pop()) else {
            state.waker.clone_from(cx.waker());
            return Poll::Pending;
        };
        let mut frame = BytesMut::new();
        put_entry(&entry, &mut frame);
        state.on_passed(&frame, tail);
        Poll::Ready(Some(frame.freeze()))
    }

    fn on_response(&self, data: &[u8]) {
        let State { response, results, commands, active_at, wind_down, is_due, waker, .. } = &mut *self.state.lock();
        *active_at = now();
        let Some(tail) = &self.tail else { return };
        tail.push(data, self.memory);
        response.advance(data, |ty, end| {
            wind_down.on_output(ty);
            *commands += u32::from(MessageClass::of(ty) == MessageClass::Command);
            if ty == MessageType::ProposeRunCompletion.code() {
                results.push_back((end, std::mem::take(commands)));
            }
        });
        if *is_due || wind_down.has_begun() {
            waker.wake_by_ref();
        }
    }
}

impl State {
    /// A handler that has answered has read its journal.
    fn has_answered(&self) -> bool {
        self.response.offset > 0
    }

    fn begin_if_due(&mut self) {
        if self.is_due && !self.wind_down.has_begun() && self.has_answered() && self.request.is_between_frames() {
            self.wind_down.begin();
            self.decoder = Some(Box::new(FrameDecoder::new(WITHHELD_BYTES_MAX)));
        }
    }

    fn withhold(&mut self, data: Bytes) {
        let Some(decoder) = &mut self.decoder else { return };
        decoder.push(data);
        while let Some(decoded) = decoder.next_frame().transpose() {
            let Ok(frame) = decoded else {
                self.decoder = None;
                self.wind_down.cut_off();
                return;
            };
            // A slice would keep the connection's whole buffer alive.
            let entry = RawEntry { ty: frame.ty, payload: Bytes::copy_from_slice(&frame.payload) };
            if is_notification(entry.ty) {
                let urgency = Urgency::of(&entry);
                self.wind_down.push(entry, urgency, frame.payload.len());
            } else {
                self.answers.push_back(entry);
            }
        }
    }

    /// Notes data that the handler receives.
    fn on_passed(&mut self, data: &[u8], tail: &Tail) {
        let has_answered = self.has_answered();
        self.request.advance(data, |ty, _| {
            if has_answered {
                self.wind_down.on_input(ty);
            } else {
                self.wind_down.on_replayed(ty);
            }
            tail.count_received((MessageClass::of(ty) == MessageClass::Command).into(), is_notification(ty).into());
            let confirms =
                [MessageType::RunCompletion, MessageType::ProposeRunCompletionAck].map(MessageType::code).contains(&ty);
            if confirms && let Some((end, commands)) = self.results.pop_front() {
                tail.trim(end, commands);
            }
        });
    }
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
    use MessageType::{
        Input, ProposeRunCompletion, ProposeRunCompletionAck, Run, RunCompletion, SleepCompletion, Start,
    };
    use abide_orphans::Order;

    use super::*;

    fn frames(types: &[MessageType]) -> Bytes {
        let mut out = BytesMut::new();
        for ty in types {
            let payload = if *ty == Run { "" } else { "payload" };
            put_entry(&RawEntry { ty: ty.code(), payload: payload.into() }, &mut out);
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
            let passes = |data: &[u8]| recorder.on_request(&Bytes::copy_from_slice(data));
            assert!(frames(&[Start, Input, Run, RunCompletion]).chunks(size).all(passes));
            for data in frames(&[Run, Run, ProposeRunCompletion, Run, ProposeRunCompletion]).chunks(size) {
                recorder.on_response(data);
            }
            assert!(frames(&[ProposeRunCompletionAck]).chunks(size).all(passes));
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
    fn a_stopping_runner_passes_a_timeout_after_the_results_before_it_however_the_data_is_split() {
        let memory = MemoryPool::new("tails", 1000);
        let stopping = CancellationToken::new();
        stopping.cancel();
        let cx = &mut Context::from_waker(Waker::noop());
        for size in 1..50 {
            let recorder = Recorder::new(Some(Arc::default()), &memory, &stopping);
            assert!(recorder.on_request(&frames(&[Start, Input, Run, RunCompletion])));
            recorder.on_response(&frames(&[Run, Run, Run, ProposeRunCompletion, ProposeRunCompletion]));
            for data in frames(&[RunCompletion, SleepCompletion, RunCompletion]).chunks(size) {
                assert!(!recorder.on_request(&Bytes::copy_from_slice(data)));
            }
            assert_eq!(recorder.poll_request(cx), Poll::Ready(Some(frames(&[RunCompletion]))));
            assert_eq!(recorder.poll_request(cx), Poll::Ready(Some(frames(&[SleepCompletion]))));
            assert_eq!(recorder.poll_request(cx), Poll::Pending);
            recorder.on_response(&frames(&[ProposeRunCompletion]));
            assert_eq!(recorder.poll_request(cx), Poll::Ready(None));
        }
    }
}
