//! Sends the request of an attempt: the journal, and then the messages of the leader. Start at [`Driver::poll_write`].

use std::task::{Context, Poll};

use abide_clock::now;
use abide_orphans::Urgency;
use abide_service_protocol::MessageType;
use tokio_util::sync::CancellationToken;

use super::{Driver, MESSAGES_AHEAD, Phase};
use crate::api::ToAttempt;
use crate::attempt::handover::StreamEnd;

/// How many bytes of the journal are encoded ahead of the endpoint.
const REPLAY_AHEAD: usize = 64 * 1024;

impl Driver<'_> {
    /// Begins to wind the request down if its slot is needed, its endpoint stops, or it has reached its limit.
    pub(super) fn poll_wind_down(&mut self, cx: &mut Context<'_>) {
        let Some(attempt) = &self.long_running else { return };
        let is_asked = attempt.poll_asked(cx);
        let is_stopping = self.goaway.take_if(|goaway| goaway.as_mut().poll(cx).is_ready()).is_some();
        // Behind a proxy that buffers, the limit would hide the cause, and each step would wait for it.
        let is_due = self.has_reached_limit && self.has_head;
        if is_asked || is_stopping || is_due {
            self.wind_down.begin();
        }
    }

    /// Cancelled when the endpoint sends GOAWAY. `None` if that cannot happen, or if the handler cannot move.
    pub(super) fn goaway_token(&self) -> Option<&CancellationToken> {
        self.exchange.goaway().filter(|_| self.plan.can_replay)
    }

    /// Encodes messages of the leader while the request is open. Returns `false` if the leader has
    /// dropped its handle.
    pub(super) fn poll_messages(&mut self, cx: &mut Context<'_>) -> bool {
        self.more_messages = false;
        if self.terminal {
            return true;
        }
        while self.outgoing.len() < MESSAGES_AHEAD && !self.outgoing.has_unread() {
            // Messages must follow the journal.
            if self.phase == Phase::Replaying {
                return !self.messages.is_closed() || !self.messages.is_empty();
            }
            if self.phase == Phase::Open && self.wind_down.has_begun() {
                if self.wind_down.is_complete() {
                    self.end_request();
                } else if let Some(released) = self.wind_down.pop() {
                    self.put_message(released);
                    continue;
                }
            }
            match self.messages.poll_recv(cx) {
                Poll::Ready(Some(message)) if self.phase == Phase::Open => self.on_message(message),
                // The request has ended. The next attempt receives the message with the journal.
                Poll::Ready(Some(_)) => {}
                Poll::Ready(None) => return false,
                Poll::Pending => return true,
            }
        }
        self.more_messages = true;
        true
    }

    fn on_message(&mut self, message: ToAttempt) {
        if self.goaway_token().is_some_and(CancellationToken::is_cancelled) {
            self.wind_down.begin();
        }
        match &message {
            ToAttempt::Overflow | ToAttempt::StepDown => self.wind_down.cut_off(),
            ToAttempt::Notification { index, .. } if self.session.has_replayed(*index) => {}
            ToAttempt::Notification { entry, .. } if self.wind_down.has_begun() => {
                let urgency = Urgency::of(entry);
                let bytes = entry.payload.len();
                self.wind_down.push(message, urgency, bytes);
            }
            _ => self.put_message(message),
        }
    }

    fn put_message(&mut self, message: ToAttempt) {
        match &message {
            ToAttempt::Notification { entry, .. } => self.wind_down.on_input(entry.ty),
            ToAttempt::StateValue { .. } => self.wind_down.on_input(MessageType::GetStateEphemeralNotification.code()),
            _ => {}
        }
        if !matches!(message, ToAttempt::YieldPlace(_)) {
            self.timeouts.on_activity(now());
        }
        self.session.on_message(message, &mut self.outgoing);
        // The Python SDK wakes one task for each DATA frame. With two results in one, `asyncio.gather` would stall.
        self.outgoing.finish_chunk();
        self.note_activity();
    }

    /// Moves the next entries of the journal to `outgoing`. Returns whether all of the journal has moved.
    fn encode_journal(&mut self) -> Result<bool, String> {
        self.outgoing.read_value(MESSAGES_AHEAD)?;
        while self.outgoing.len() < REPLAY_AHEAD
            && let Some((index, entry)) = self.journal.next()
        {
            let large_value = self.large_values.remove(&index).map(Box::new);
            self.outgoing.put_entry(entry, large_value);
            self.outgoing.read_value(MESSAGES_AHEAD)?;
        }
        Ok(self.journal.len() == 0 && !self.outgoing.has_unread())
    }

    /// Sends what the endpoint accepts. Fails if a large value cannot be read.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Result<(), String> {
        // A regular end would let a proxy pass on a request that it has buffered, and the handler would run unobserved.
        if matches!(self.after_last_effect, StreamEnd::Aborted) {
            return Ok(());
        }
        if self.phase == Phase::Replaying {
            loop {
                let last = self.encode_journal()?;
                let unsent = self.outgoing.len();
                let end = last && self.plan.request_response;
                let sent = self.exchange.poll_send(cx, &mut self.outgoing, end);
                let taken = unsent.saturating_sub(self.outgoing.len());
                if taken > 0 {
                    self.timeouts.on_activity(now());
                    self.sent.bytes += taken as u64;
                    self.shared.metrics.sent_bytes.increment(taken as u64);
                }
                match sent {
                    Poll::Ready(Ok(())) if last => {
                        self.phase = if end { Phase::Closed } else { Phase::Open };
                        // Poll the leader's messages, which were ignored until now.
                        self.more_messages = true;
                        return Ok(());
                    }
                    Poll::Ready(Ok(())) => {}
                    Poll::Ready(Err(_)) => {
                        self.stop_sending();
                        return Ok(());
                    }
                    Poll::Pending => return Ok(()),
                }
            }
        }
        self.outgoing.read_value(MESSAGES_AHEAD)?;
        let end = self.phase == Phase::Closed && !self.outgoing.has_unread();
        let unsent = self.outgoing.len();
        let sent = self.exchange.poll_send(cx, &mut self.outgoing, end);
        let taken = unsent.saturating_sub(self.outgoing.len());
        if taken > 0 {
            self.sent.bytes += taken as u64;
            self.shared.metrics.sent_bytes.increment(taken as u64);
        }
        if let Poll::Ready(Err(_)) = sent {
            self.stop_sending();
        }
        Ok(())
    }

    /// Stops sending, because the endpoint has closed its side. Its response is still valid.
    fn stop_sending(&mut self) {
        if self.phase == Phase::Open {
            self.timeouts.on_closed_by_endpoint(now());
        }
        self.discard_unsent();
    }

    pub(super) fn discard_unsent(&mut self) {
        self.outgoing.clear();
        self.journal = Vec::new().into_iter().enumerate();
        self.large_values.clear();
        self.phase = Phase::Closed;
    }
}
