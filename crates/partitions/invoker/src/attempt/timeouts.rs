//! Computes when an attempt has waited for too long, without a clock or I/O. Start at [`Timeouts::timeout_at`].
//!
//! A silent handler must not hold its slot for ever, but it may be in the middle of a step. An attempt therefore ends
//! in two stages. After the *inactivity timeout*, the driver ends the request, so that the handler suspends when it
//! next needs input. If the handler then stays silent for the *abort timeout*, the attempt fails.
//!
//! The driver can also end the request early, for example because other invocations need the slot. That must not
//! shorten the time for a step. With timeouts of 1 and 10 minutes, a request that ends after 20 seconds of silence is
//! aborted 10 minutes and 40 seconds later.

use std::time::Duration;

use abide_clock::Instant;
use abide_orphans::RequestLimit;

use crate::attempt::idle_limits::IDLE_MIN;
use crate::attempt::slots::QUIET_AFTER;
use crate::outages::SUSPECT_AFTER;

/// A proxy can still close a stream as idle this long after the request has ended, before the suspension reaches it.
const SUSPENSION_TIME: Duration = Duration::from_secs(1);

/// The settings of an attempt's timeouts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Durations {
    pub(super) inactivity: Duration,
    pub(super) abort: Duration,
    /// How long the endpoint may be silent before a proxy could close the stream. `None` if no proxy has done that.
    pub(super) idle_limit: Option<Duration>,
}

/// What an attempt is doing, as far as it decides which timeout applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    /// The request is not open for messages: the journal is still being sent, or the request has ended.
    NotOpen,
    /// The attempt has just begun, or should suspend as soon as it is quiet.
    Brief,
    /// The handler runs a step, and cannot suspend before the step ends.
    InStep,
    /// The handler waits, and could suspend.
    Waiting,
}

/// The times from which the timeouts of one attempt count.
#[derive(Debug)]
pub(super) struct Timeouts {
    durations: Durations,
    /// When a message was last sent or received. During the replay, when the endpoint last read bytes.
    active_at: Instant,
    /// When the endpoint last sent the head of its response or a message.
    heard_at: Instant,
    /// When the request ended, if it had been open for messages.
    closed_at: Option<Instant>,
    /// The rest of the inactivity timeout, if the request ended early. It extends the abort timeout.
    inactivity_left: Duration,
    /// When to suspect that the deployment is unreachable. `None` once the response has begun.
    suspect_at: Option<Instant>,
    /// When the request reaches its limit, and has to wind down.
    limit_at: Option<Instant>,
    /// When the request has to end, even during a step.
    open_until: Option<Instant>,
}

impl Timeouts {
    /// The timeouts of an attempt that begins `now`.
    pub(super) fn new(durations: Durations, now: Instant) -> Self {
        Self {
            durations,
            active_at: now,
            heard_at: now,
            closed_at: None,
            inactivity_left: Duration::ZERO,
            suspect_at: Some(now + SUSPECT_AFTER),
            limit_at: None,
            open_until: None,
        }
    }

    /// When the timeout for `activity` expires, unless something happens before.
    pub(super) fn timeout_at(&self, activity: Activity, now: Instant) -> Instant {
        let Durations { inactivity, abort, idle_limit } = self.durations;
        let timeout = match (activity, idle_limit) {
            (Activity::NotOpen, _) => return self.active_at + self.inactivity_left + abort,
            (Activity::Brief, _) => self.active_at + inactivity.min(QUIET_AFTER),
            (Activity::InStep | Activity::Waiting, None) => self.active_at + inactivity,
            // Ending the request would not help during a step, so the driver only looks again later.
            (Activity::InStep, Some(limit)) => (self.active_at + inactivity).min(now + limit),
            (Activity::Waiting, Some(limit)) => (self.active_at + inactivity).min(self.heard_at + limit),
        };
        self.open_until.map_or(timeout, |until| until.min(timeout))
    }

    /// Limits the duration of a request that begins `now`.
    pub(super) fn limit_request(&mut self, limit: RequestLimit, now: Instant) {
        self.limit_at = now.checked_add(limit.wind_down_after);
        self.open_until = limit.end_after.map(|after| now + after);
    }

    /// Returns `true`, once, when the request has reached its limit.
    pub(super) fn take_limit(&mut self, now: Instant) -> bool {
        self.limit_at.take_if(|at| *at <= now).is_some()
    }

    /// When the driver has to wake up: at the timeout, at the limit of the request, or to suspect an outage.
    pub(super) fn deadline(&self, activity: Activity, now: Instant) -> Instant {
        let others = self.suspect_at.into_iter().chain(self.limit_at);
        others.fold(self.timeout_at(activity, now), Instant::min)
    }

    /// When the attempt was last active.
    pub(super) fn active_at(&self) -> Instant {
        self.active_at
    }

    /// Whether this attempt already suspends in time for a proxy's idle timeout.
    pub(super) fn has_idle_limit(&self) -> bool {
        self.durations.idle_limit.is_some()
    }

    /// Starts the inactivity and abort timeouts again, for example because the driver has sent a message.
    pub(super) fn on_activity(&mut self, now: Instant) {
        self.active_at = now;
    }

    /// Notes the head of the response. A proxy has seen it pass, but the handler has not done anything yet.
    pub(super) fn on_head(&mut self, now: Instant) {
        self.heard_at = now;
    }

    /// Notes a message from the endpoint.
    pub(super) fn on_frame(&mut self, now: Instant) {
        self.active_at = now;
        self.heard_at = now;
    }

    /// Notes that the driver has ended the request.
    pub(super) fn on_request_ended(&mut self, now: Instant) {
        self.inactivity_left = (self.active_at + self.durations.inactivity).saturating_duration_since(now);
        self.active_at = now;
        self.closed_at = Some(now);
    }

    /// Notes that the endpoint has stopped reading an open request.
    pub(super) fn on_closed_by_endpoint(&mut self, now: Instant) {
        self.closed_at = Some(now);
    }

    /// Ends the wait for the head of the response: its absence no longer suggests an outage.
    pub(super) fn never_suspect(&mut self) {
        self.suspect_at = None;
    }

    /// Returns the beginning of the attempt, once, when its response is so late that the deployment may be unreachable.
    pub(super) fn take_suspicion(&mut self, now: Instant) -> Option<Instant> {
        self.suspect_at.take_if(|at| *at <= now).map(|at| at - SUSPECT_AFTER)
    }

    /// For a stream that has ended too early, returns how long it had been silent if a proxy's idle timeout can be the
    /// cause. `is_open` tells whether the request was still open for messages.
    pub(super) fn idle_before_cut(&self, is_open: bool, now: Instant) -> Option<Duration> {
        let silence = now.saturating_duration_since(self.heard_at);
        let was_open = is_open || self.closed_at.is_some_and(|at| now < at + SUSPENSION_TIME);
        (was_open && silence >= IDLE_MIN).then_some(silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// An attempt with timeouts of 1 and 10 minutes, and the time that is some seconds after its beginning.
    fn attempt(idle_limit: Option<Duration>) -> (Timeouts, impl Fn(u32) -> Instant) {
        let begun = abide_clock::now();
        let durations = Durations { inactivity: 60 * SECOND, abort: 600 * SECOND, idle_limit };
        (Timeouts::new(durations, begun), move |seconds| begun + seconds * SECOND)
    }

    #[test]
    fn activity_in_either_direction_delays_the_suspension() {
        let (mut timeouts, at) = attempt(None);
        assert_eq!(timeouts.timeout_at(Activity::Waiting, at(0)), at(60));
        timeouts.on_frame(at(10));
        assert_eq!(timeouts.timeout_at(Activity::InStep, at(10)), at(70));
        timeouts.on_activity(at(20));
        assert_eq!(timeouts.timeout_at(Activity::Waiting, at(20)), at(80));
        assert_eq!(timeouts.timeout_at(Activity::Brief, at(20)), at(20) + QUIET_AFTER);
    }

    #[test]
    fn a_request_that_ends_early_leaves_a_step_its_whole_time() {
        for ended in [0, 20, 60] {
            let (mut timeouts, at) = attempt(None);
            timeouts.on_request_ended(at(ended));
            assert_eq!(timeouts.timeout_at(Activity::NotOpen, at(ended)), at(660));
        }
    }

    #[test]
    fn only_messages_of_the_endpoint_delay_the_idle_limit() {
        let (mut timeouts, at) = attempt(Some(25 * SECOND));
        timeouts.on_activity(at(10));
        assert_eq!(timeouts.timeout_at(Activity::Waiting, at(10)), at(25));
        timeouts.on_frame(at(20));
        assert_eq!(timeouts.timeout_at(Activity::Waiting, at(20)), at(45));
    }

    #[test]
    fn a_step_outlasts_the_idle_limit_but_not_the_inactivity_timeout() {
        let (timeouts, at) = attempt(Some(25 * SECOND));
        assert_eq!(timeouts.timeout_at(Activity::InStep, at(25)), at(50));
        assert_eq!(timeouts.timeout_at(Activity::InStep, at(50)), at(60));
    }

    #[test]
    fn a_late_response_is_suspected_once() {
        let (mut timeouts, at) = attempt(None);
        let late = at(0) + SUSPECT_AFTER;
        assert_eq!(timeouts.deadline(Activity::Waiting, at(0)), late);
        assert_eq!(timeouts.take_suspicion(at(0)), None);
        assert_eq!(timeouts.take_suspicion(late), Some(at(0)));
        assert_eq!(timeouts.take_suspicion(late), None);
        assert_eq!(timeouts.deadline(Activity::Waiting, late), at(60));
    }

    #[test]
    fn a_proxy_is_blamed_only_for_a_stream_that_was_open_and_silent() {
        let (mut timeouts, at) = attempt(None);
        assert_eq!(timeouts.idle_before_cut(true, at(0)), None);
        assert_eq!(timeouts.idle_before_cut(true, at(30)), Some(30 * SECOND));
        assert_eq!(timeouts.idle_before_cut(false, at(30)), None);
        timeouts.on_request_ended(at(30));
        assert_eq!(timeouts.idle_before_cut(false, at(30)), Some(30 * SECOND));
        assert_eq!(timeouts.idle_before_cut(false, at(32)), None);
    }

    #[test]
    fn a_request_over_http1_ends_within_five_minutes_and_its_step_keeps_its_time() {
        let minutes = Duration::from_mins;
        let begun = abide_clock::now();
        let mut timeouts =
            Timeouts::new(Durations { inactivity: minutes(1), abort: minutes(10), idle_limit: None }, begun);
        timeouts.limit_request(RequestLimit::new(None, true).expect("HTTP/1.1 has a default"), begun);
        timeouts.on_frame(begun + minutes(4));
        let ended = timeouts.timeout_at(Activity::InStep, begun + minutes(4));
        assert!(ended < begun + minutes(5));
        timeouts.on_request_ended(ended);
        assert_eq!(timeouts.timeout_at(Activity::NotOpen, ended), begun + minutes(4 + 1 + 10));
    }
}
