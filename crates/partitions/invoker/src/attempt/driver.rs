//! The I/O of one attempt: the stream to the endpoint, and the queues to and from the leader.
//!
//! The request carries the journal, and then the leader's messages. The frames of the response become *effects*, which
//! go to the leader in batches. Each direction has a limit on its unsent bytes, so a slow reader slows its writer down.
//! [`Session`] checks the frames, and [`Timeouts`] says how long to wait. Start at [`Driver::poll`].

mod request;

use std::collections::BTreeMap;
use std::future::Future;
use std::iter::Enumerate;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use abide_clock::{Instant, Sleep, now, time_of_day};
use abide_dial_in::Departure;
use abide_memory::Reservation;
use abide_orphans::{Origin, RequestLimit, WindDown};
use abide_pacing::LimitedPlace;
use abide_service_protocol::legacy::{ABORT_MESSAGE, MISSED_PING_MESSAGE};
use abide_service_protocol::{ErrorCode, Frame, FrameDecoder, FrameError, MessageType, RawEntry};
use abide_types::{InvocationTarget, Sent};
use futures::future::BoxFuture;
use http::{Response, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::api::{Attempt, Effect, Effects, Guard, LargeValue, OutageWaiter, ToAttempt};
use crate::attempt::buffering;
use crate::attempt::handover::{Reporter, Started, StreamEnd};
use crate::attempt::head;
use crate::attempt::hold::Hold;
use crate::attempt::plan::{Plan, start_message, untraced_request};
use crate::attempt::request_limits::reducible_bytes;
use crate::attempt::session::{Session, frame_error};
use crate::attempt::shared::Shared;
use crate::attempt::slots::{LongRunningAttempt, QUIET_AFTER};
use crate::attempt::timeouts::{Activity, Durations, Timeouts};
use crate::attempt::trace::Recorder;
use crate::attempt::unavailable::{self, Unavailable};
use crate::connection::error::ExchangeError;
use crate::failure::AttemptError;
use crate::outages::Cause;
use crate::transport::exchange::Exchange;
use crate::transport::outgoing::Outgoing;
use crate::transport::pool::Remote;

/// Limits of one batch of effects. Reading pauses until the leader has received it.
const EFFECTS_BATCH_MAX: usize = 128;
const EFFECT_BYTES_BATCH_MAX: usize = 1024 * 1024;
/// Messages of the leader stay in their queue while this many bytes are unsent.
const MESSAGES_AHEAD: usize = 256 * 1024;
/// Size of incomplete messages that does not count towards the common budget.
const MEMORY_FREE_BYTES: usize = 64 * 1024;
/// The pause after a value of the journal could not be read. Its files are damaged, and their repair takes time.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The state of the request's body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Sending Start and the journal.
    Replaying,
    /// Sending messages of the leader.
    Open,
    /// The body has ended.
    Closed,
}

type Reserving = Pin<Box<dyn Future<Output = Result<mpsc::OwnedPermit<Effects>, mpsc::error::SendError<()>>> + Send>>;

/// A running attempt.
pub(super) struct Driver<'a> {
    shared: &'a Shared,
    reporter: Reporter,
    messages: mpsc::Receiver<ToAttempt>,
    aborted: &'a CancellationToken,
    pub(super) exchange: Exchange,
    remote: Arc<Remote>,
    session: Session,
    plan: Plan,
    decoder: FrameDecoder,
    /// The entries of the journal that are not in `outgoing` yet. `large_values` has the values that they refer to.
    journal: Enumerate<std::vec::IntoIter<RawEntry>>,
    large_values: BTreeMap<usize, LargeValue>,
    outgoing: Outgoing,
    /// Whether messages are left in the leader's queue because too many bytes are unsent.
    more_messages: bool,
    phase: Phase,
    wind_down: WindDown<ToAttempt>,
    /// Completes when the endpoint sends GOAWAY. Set once the attempt is long-running.
    goaway: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    has_reached_limit: bool,
    has_head: bool,
    /// The handler without its key, for the probe that looks for buffering.
    handler: InvocationTarget,
    /// See [`Attempt::unanswered`].
    unanswered: Option<Guard>,
    /// Set when a stream gets no response. Completes if a proxy that buffers is the cause.
    buffering: Option<BoxFuture<'static, ()>>,
    /// Whether the endpoint has sent a message.
    has_frame: bool,
    /// Effects that are not delivered yet. Reading pauses until they are.
    effects: Vec<Effect>,
    effect_bytes: usize,
    /// What was sent to the endpoint since the leader last received effects.
    sent: Sent,
    /// Whether the last effect is terminal.
    terminal: bool,
    /// How the stream ends after the last effect.
    after_last_effect: StreamEnd,
    /// What a runner learns if the stream is reset after the last effect.
    pub(super) departure: Departure,
    reserving: Option<Reserving>,
    /// The memory that is reserved for incomplete messages, and for effects that are not delivered yet.
    memory: Reservation,
    /// The memory that is reserved for the journal and the state, until the endpoint has read them.
    pub(super) replay_memory: Option<Reservation>,
    /// Set when the attempt has not ended soon after the endpoint has read the journal.
    long_running: Option<LongRunningAttempt<'a>>,
    pub(super) recorder: Option<Recorder>,
    timeouts: Timeouts,
    /// Set while the deployment is or may be unreachable.
    outage_waiter: Option<OutageWaiter>,
    /// The size of the request, if less state would make it smaller.
    reducible_bytes: Option<usize>,
    /// Set if only a probe of the deployment can tell how the attempt has failed. The attempt then ends without a
    /// terminal effect.
    pub(super) unavailable: Option<Box<Unavailable>>,
    /// See [`Started::origin`].
    origin: Option<Origin>,
    /// Set if the tunnel has broken, and the runner may continue the step. The driver then ends without a terminal
    /// effect.
    pub(super) broken_tunnel: Option<Box<(Origin, AttemptError)>>,
    /// The slot of the node.
    pub(super) slot: Option<OwnedSemaphorePermit>,
    /// Set while the attempt is [idle](Effect::Idle).
    idle: Option<Guard>,
}

impl<'a> Driver<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        mut attempt: Attempt,
        started: Started,
        reporter: Reporter,
        messages: mpsc::Receiver<ToAttempt>,
        aborted: &'a CancellationToken,
    ) -> Self {
        let Started { exchange, plan, remote, origin } = started;
        let session = Session::new(shared, &plan, &attempt);
        let mut outgoing = Outgoing::default();
        let sent = attempt.sent_at_start();
        let reducible_bytes = reducible_bytes(&attempt);
        let journal = std::mem::take(&mut attempt.journal);
        let large_values = std::mem::take(&mut attempt.large_values);
        // Without a bidirectional stream, the response begins when the handler ends.
        let unanswered = attempt.unanswered.take().filter(|_| !plan.request_response);
        let handler = InvocationTarget {
            service: std::mem::take(&mut attempt.target.service),
            handler: std::mem::take(&mut attempt.target.handler),
            key: None,
            ..attempt.target
        };
        let mut wind_down = WindDown::default();
        journal.iter().for_each(|entry| wind_down.on_replayed(entry.ty));
        let start = start_message(attempt, journal.len(), plan.version);
        outgoing.put_message(MessageType::Start, &start);
        let idle_limit = shared.idle_limits.get(plan.deployment, now()).filter(|_| plan.can_replay);
        let durations = Durations { inactivity: plan.inactivity_timeout, abort: plan.abort_timeout, idle_limit };
        let mut timeouts = Timeouts::new(durations, now());
        if remote.address.function.is_some() {
            // A Lambda function answers only when its handler has ended.
            timeouts.never_suspect();
        }
        if let Some(limit) = RequestLimit::new(plan.request_limit, plan.streams_over_http1())
            && plan.can_replay
        {
            timeouts.limit_request(limit, now());
        }
        Self {
            timeouts,
            outage_waiter: None,
            reducible_bytes,
            unavailable: None,
            origin,
            broken_tunnel: None,
            slot: None,
            idle: None,
            shared,
            reporter,
            messages,
            aborted,
            exchange,
            remote,
            session,
            plan,
            decoder: FrameDecoder::new(shared.options.payload_bytes_max()),
            journal: journal.into_iter().enumerate(),
            large_values,
            outgoing,
            more_messages: false,
            phase: Phase::Replaying,
            wind_down,
            goaway: None,
            has_reached_limit: false,
            has_head: false,
            handler,
            unanswered,
            buffering: None,
            has_frame: false,
            effects: Vec::new(),
            effect_bytes: 0,
            sent,
            terminal: false,
            after_last_effect: StreamEnd::Drain,
            departure: Departure::Left,
            reserving: None,
            memory: Reservation::default(),
            replay_memory: None,
            long_running: None,
            recorder: None,
        }
    }

    /// When to poll again at the latest.
    pub(super) fn deadline(&self) -> Instant {
        let now = now();
        let deadline = self.timeouts.deadline(self.activity(), now);
        // Nothing wakes the attempt when its place is needed.
        if self.can_yield() { deadline.min(now + QUIET_AFTER) } else { deadline }
    }

    fn spare_place(&self) -> Option<&LimitedPlace> {
        self.session.spare_place().filter(|_| self.plan.preemptable && self.phase == Phase::Open)
    }

    /// Whether others need the attempt's runner or connection. `None` unless the handler only waits, and could do
    /// without it.
    fn spare_exchange(&self) -> Option<bool> {
        self.exchange
            .is_needed()
            .filter(|_| self.plan.preemptable && self.phase == Phase::Open && self.session.is_waiting())
    }

    fn can_yield(&self) -> bool {
        self.spare_place().is_some() || self.spare_exchange().is_some() || self.idle.is_none() && self.may_idle()
    }

    fn may_idle(&self) -> bool {
        !self.plan.can_replay && self.phase == Phase::Open && self.session.awaits_call()
    }

    /// Releases the slots of a handler that cannot suspend while it only awaits a call, and takes them again afterwards.
    /// Otherwise such handlers could fill all slots, and their callees would never start.
    fn update_idle(&mut self) {
        if self.idle.is_none() && self.may_idle() && now() >= self.timeouts.active_at() + QUIET_AFTER {
            self.idle = Some(self.exchange.mark_idle());
            self.slot = None;
            self.effects.push(Effect::Idle(true));
        } else if self.idle.is_some() && !self.may_idle() {
            self.idle = None;
            if !self.terminal {
                self.slot = self.shared.slots.try_acquire();
                self.effects.push(Effect::Idle(false));
            }
        }
    }

    fn activity(&self) -> Activity {
        if self.phase != Phase::Open {
            Activity::NotOpen
        } else if self.long_running.is_none() || self.suspends_early() {
            Activity::Brief
        } else if self.session.is_running_step() {
            Activity::InStep
        } else {
            Activity::Waiting
        }
    }

    /// Whether the handler waits while another invocation needs its place, runner or connection, or sleeps beyond its
    /// inactivity timeout on a crowded node.
    fn suspends_early(&self) -> bool {
        let now = || abide_types::Timestamp::from_system(time_of_day());
        let is_long = |until: abide_types::Timestamp| self.plan.inactivity_timeout < until.since(now());
        let sleeps = || self.session.sleeps_until().is_some_and(is_long) && self.shared.slots.is_crowded();
        self.spare_place().is_some_and(LimitedPlace::is_needed)
            || self.spare_exchange() == Some(true)
            || self.plan.preemptable && sleeps()
    }

    /// Makes as much progress as possible without waiting. Drains every source, so that frames that
    /// arrive together are delivered together.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, mut sleep: Pin<&mut Sleep>) -> Poll<StreamEnd> {
        loop {
            if self.effects.is_empty() {
                self.poll_read(cx);
            }
            if self.unavailable.is_some() || self.broken_tunnel.is_some() {
                return Poll::Ready(self.after_last_effect);
            }
            let phase = self.phase;
            self.poll_wind_down(cx);
            loop {
                if !self.poll_messages(cx) {
                    return Poll::Ready(self.end_without_effects());
                }
                if let Err(reason) = self.poll_write(cx) {
                    self.after_last_effect = StreamEnd::Aborted;
                    let error = AttemptError::internal(format!("cannot read the journal: {reason}"));
                    self.fail(error.after(READ_AGAIN_AFTER).not_counted());
                }
                if !self.more_messages || self.outgoing.len() >= MESSAGES_AHEAD {
                    break;
                }
            }
            self.update_idle();
            let may_suspend = || self.can_yield() || self.suspends_early();
            if phase != self.phase || self.long_running.is_some() && may_suspend() {
                sleep.as_mut().reset(self.deadline());
                self.replay_memory = None;
            }
            if !self.effects.is_empty() {
                match self.poll_deliver(cx) {
                    Poll::Ready(Ok(())) if self.terminal => {
                        return Poll::Ready(self.after_last_effect);
                    }
                    // Poll again: the stream only wakes this task after it has returned pending.
                    Poll::Ready(Ok(())) => continue,
                    Poll::Ready(Err(())) => return Poll::Ready(StreamEnd::Aborted),
                    Poll::Pending => return Poll::Pending,
                }
            }
            if sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
            if let Some(begun) = self.timeouts.take_suspicion(now()) {
                self.examine_silence(begun);
            } else if self.phase == Phase::Open && self.long_running.is_none() {
                self.long_running = Some(self.shared.slots.add_long_running());
                self.goaway = self.goaway_token().map(|token| Box::pin(token.clone().cancelled_owned()));
                self.note_activity();
            } else if self.timeouts.take_limit(now()) {
                self.has_reached_limit = true;
                self.exchange.retire_connection();
            } else if now() >= self.timeouts.timeout_at(self.activity(), now()) {
                self.on_timeout();
            }
            sleep.as_mut().reset(self.deadline());
        }
    }

    /// Starts the probes for an attempt that has had no response since it has `begun`.
    fn examine_silence(&mut self, begun: Instant) {
        // The holder of a tunnel has its own pings.
        if self.remote.address.runners.is_none() {
            self.unanswered = None;
            self.outage_waiter = Some(self.shared.outages.suspect(self.plan.deployment, begun));
        }
        if !self.plan.request_response {
            let probe =
                untraced_request(self.shared, &self.remote, &self.plan, self.reporter.invocation, &self.handler);
            let detected = buffering::until_detected(self.remote.clone(), self.plan.http_version, probe);
            self.buffering = Some(Box::pin(detected));
        }
    }

    /// Reads available frames into `effects`, up to the limits of a batch.
    fn poll_read(&mut self, cx: &mut Context<'_>) {
        if let Err(error) = self.try_read(cx)
            && self.broken_tunnel.is_none()
        {
            self.fail(error);
        }
    }

    fn try_read(&mut self, cx: &mut Context<'_>) -> Result<(), AttemptError> {
        if !self.has_head {
            let Poll::Ready(response) = self.exchange.poll_head(cx) else {
                return self.check_buffering(cx);
            };
            self.buffering = None;
            let needs_probe = unavailable::needs_probe(&response);
            match self.on_head(response) {
                Err(error) if needs_probe => {
                    self.await_probe(error);
                    return Ok(());
                }
                checked => checked?,
            }
        }
        loop {
            while let Some(frame) = self.decoder.next_frame().map_err(|error| self.frame_error(&error))? {
                self.timeouts.on_frame(now());
                self.effect_bytes += frame.payload.len();
                if frame.payload.len() >= self.shared.options.message_bytes_warn {
                    self.warn_large_message(&frame);
                }
                let before = self.effects.len();
                if !std::mem::replace(&mut self.has_frame, true)
                    && let Some(health) = &self.remote.health
                {
                    health.on_success();
                }
                self.wind_down.on_output(frame.ty);
                self.session.on_frame(frame, &mut self.effects)?;
                self.note_activity();
                if let Some(recorder) = &mut self.recorder {
                    for effect in &self.effects[before..] {
                        recorder.record(effect);
                    }
                }
                if self.effects.last().is_some_and(Effect::is_terminal) {
                    self.end();
                    return Ok(());
                }
                if self.effects.len() >= EFFECTS_BATCH_MAX || self.effect_bytes >= EFFECT_BYTES_BATCH_MAX {
                    return Ok(());
                }
            }
            self.reserve_memory()?;
            match self.exchange.poll_data(cx) {
                Poll::Ready(Some(Ok(data))) => {
                    self.shared.metrics.received_bytes.increment(data.len() as u64);
                    self.decoder.push(data);
                }
                Poll::Ready(Some(Err(error))) => return Err(self.broken(&error)),
                Poll::Ready(None) => {
                    self.decoder.finish().map_err(|error| self.frame_error(&error))?;
                    self.blame_instance();
                    return Err(self.cut(AttemptError::incomplete()));
                }
                Poll::Pending => return Ok(()),
            }
        }
    }

    /// Fails if a proxy holds back the open request.
    fn check_buffering(&mut self, cx: &mut Context<'_>) -> Result<(), AttemptError> {
        let detected = self.buffering.take_if(|probe| probe.as_mut().poll(cx).is_ready());
        if detected.is_none() || self.phase == Phase::Closed {
            return Ok(());
        }
        self.outage_waiter = None;
        self.after_last_effect = StreamEnd::Aborted;
        // A runner would otherwise complete the request, and the handler would run.
        self.departure = Departure::Aborted;
        let cause = "cannot stream: a proxy or middleware before the service buffers requests";
        Err(AttemptError::protocol(cause).with_hint(buffering::ADVICE))
    }

    fn on_head(&mut self, response: Result<Response<()>, ExchangeError>) -> Result<(), AttemptError> {
        let Shared { metrics, outages, .. } = self.shared;
        let ty = self.plan.request_type();
        let deployment = self.plan.deployment;
        self.timeouts.never_suspect();
        self.outage_waiter = None;
        self.unanswered = None;
        // A missing runner is an incident of its service, and says nothing about this node.
        let has_outages = self.remote.address.runners.is_none();
        let response = response.map_err(|error| {
            metrics.unanswered(ty);
            let cause = Cause::of_error(&error, now()).filter(|_| has_outages);
            self.outage_waiter = cause.map(|cause| outages.failed(deployment, cause));
            self.broken(&error)
        })?;
        self.has_head = true;
        let status = response.status();
        metrics.answered(ty, status);
        if head::is_unavailable(status) && has_outages {
            self.outage_waiter = Some(outages.failed(deployment, Cause::status(status)))
        } else {
            outages.reached(deployment)
        }
        let checked = head::check(status, response.headers(), self.plan.version, time_of_day());
        let Err(error) = checked else {
            self.timeouts.on_head(now());
            return Ok(());
        };
        if !head::blames_request(status) {
            self.blame_instance();
        }
        Err(match (status, self.reducible_bytes) {
            (StatusCode::PAYLOAD_TOO_LARGE, Some(bytes)) => {
                self.shared.request_limits.on_rejected(deployment, bytes, now());
                error.resending()
            }
            _ if head::is_timeout(status) => self.cut(error),
            _ => error,
        })
    }

    fn await_probe(&mut self, error: AttemptError) {
        self.effects.extend(self.outage_waiter.take().map(Effect::Unreachable));
        self.end();
        self.unavailable = Some(Box::new(Unavailable {
            error,
            effects: self.take_effects(),
            leader: self.reporter.sender.clone(),
            remote: self.remote.clone(),
            deployment: self.plan.deployment,
            http_version: self.plan.http_version,
            recorder: self.recorder.take(),
        }));
    }

    /// Notes since when the handler only waits, so that the longest waiter suspends when other invocations need a slot.
    fn note_activity(&self) {
        if let Some(attempt) = &self.long_running {
            let can_suspend = self.plan.preemptable && self.phase == Phase::Open && self.session.is_waiting();
            attempt.set_active_at(can_suspend.then_some(self.timeouts.active_at()));
        }
    }

    #[cold]
    fn warn_large_message(&self, frame: &Frame) {
        let ty = MessageType::from_code(frame.ty).map_or("unknown", MessageType::name);
        tracing::warn!(
            invocation = %self.reporter.invocation,
            deployment = %self.plan.deployment,
            ty,
            bytes = frame.payload.len(),
            "received a large message"
        );
    }

    fn frame_error(&self, error: &FrameError) -> AttemptError {
        let options = &self.shared.options;
        match error {
            FrameError::TooLong { length, .. } if *length <= options.message_bytes_max => {
                options.exceeds_memory(&format!("a message has {length} bytes"))
            }
            error => frame_error(error),
        }
    }

    /// Reserves memory of the common budget for incomplete messages.
    fn reserve_memory(&mut self) -> Result<(), AttemptError> {
        let buffered = self.decoder.buffered();
        if buffered <= MEMORY_FREE_BYTES {
            if self.effect_bytes <= MEMORY_FREE_BYTES {
                self.memory = Reservation::default();
            }
            return Ok(());
        }
        let fits_alone = buffered <= self.shared.memory.size();
        if fits_alone && self.shared.memory.try_grow(&mut self.memory, buffered) {
            return Ok(());
        }
        self.shared.metrics.memory_refused.increment(1);
        let error = AttemptError::coded(ErrorCode::Rt0001, "the memory budget for incomplete messages is exhausted");
        // If the message fits on its own, other invocations are the cause.
        Err(if fits_alone { error.not_started() } else { error.not_counted() })
    }

    /// Delivers the effects to the leader.
    fn poll_deliver(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ()>> {
        if let Some(reserving) = &mut self.reserving {
            let permit = std::task::ready!(reserving.as_mut().poll(cx));
            self.reserving = None;
            let permit = permit.map_err(|_| ())?;
            let effects = self.take_effects();
            permit.send(effects);
            return Poll::Ready(Ok(()));
        }
        let bytes = self.effect_bytes;
        let effects = self.take_effects();
        match self.reporter.sender.try_send(effects) {
            Ok(()) => Poll::Ready(Ok(())),
            Err(mpsc::error::TrySendError::Closed(_)) => Poll::Ready(Err(())),
            Err(mpsc::error::TrySendError::Full(effects)) => {
                self.effects = effects.effects;
                self.effect_bytes = bytes;
                self.sent = effects.sent;
                self.memory.merge(effects.memory);
                self.reserving = Some(Box::pin(self.reporter.sender.clone().reserve_owned()));
                self.poll_deliver(cx)
            }
        }
    }

    fn take_effects(&mut self) -> Effects {
        // The time that the leader needed does not count as inactivity of the endpoint.
        self.timeouts.on_activity(now());
        let effects = std::mem::take(&mut self.effects);
        let bytes = std::mem::take(&mut self.effect_bytes);
        let memory = if self.terminal { std::mem::take(&mut self.memory) } else { self.memory.split(bytes) };
        Effects {
            has_request_ended: self.phase == Phase::Closed,
            memory,
            sent: std::mem::take(&mut self.sent),
            ..self.reporter.effects(effects)
        }
    }

    /// Ends the request after its wind-down or a timeout, so that the handler suspends when it needs more input.
    fn end_request(&mut self) {
        self.phase = Phase::Closed;
        self.wind_down = WindDown::default();
        self.timeouts.on_request_ended(now());
        self.note_activity();
    }

    /// Decides how the stream of an attempt ends that has no result.
    ///
    /// A handler that has read its input may be in the middle of a step. The stream then stays open for the drain
    /// timeout, so that the step can finish and the SDK suspends. Its messages are ignored. An endpoint that has not
    /// read its input has not started the handler.
    fn unfinished(&self) -> StreamEnd {
        match self.phase {
            Phase::Replaying => StreamEnd::Aborted,
            Phase::Open | Phase::Closed => StreamEnd::Unfinished,
        }
    }

    /// Ends the attempt after the leader has dropped its handle, either at once or when the handler has finished its
    /// step.
    fn end_without_effects(&mut self) -> StreamEnd {
        if self.aborted.is_cancelled() {
            return StreamEnd::Aborted;
        }
        let end = self.unfinished();
        self.end();
        end
    }

    fn on_timeout(&mut self) {
        match self.phase {
            Phase::Open => self.end_request(),
            Phase::Replaying | Phase::Closed => {
                self.after_last_effect = self.unfinished();
                self.blame_instance();
                self.fail(AttemptError::coded(
                    ErrorCode::Rt0001,
                    format!("{ABORT_MESSAGE} {:?}", self.plan.abort_timeout),
                ));
            }
        }
    }

    fn broken(&mut self, error: &ExchangeError) -> AttemptError {
        self.after_last_effect = StreamEnd::Aborted;
        if let Some(health) = &self.remote.health {
            health.on_error(error, now());
        }
        let failure = match error {
            // Like a change of the leader, this is a failure of the cluster, which must not use up attempts.
            _ if self.exchange.has_lost_holder() => AttemptError::from(error).resending(),
            _ if self.exchange.has_missed_ping() => {
                self.cut(AttemptError::coded(ErrorCode::Rt0010, MISSED_PING_MESSAGE))
            }
            ExchangeError::Broken(_) => self.cut(error.into()),
            _ => error.into(),
        };
        if let (ExchangeError::Broken(_), Some(origin)) = (error, self.origin) {
            self.broken_tunnel = Some(Box::new((origin, failure.clone())));
        }
        failure
    }

    /// Reads the rest of the response from the runner, over another tunnel.
    pub(super) async fn hold(mut self, broken: (Origin, AttemptError)) {
        if let Some(mut recorder) = self.recorder.take() {
            recorder.record(&Effect::Failed(broken.1.clone().into_attempt_failure(Some(self.plan.deployment))));
        }
        drop((self.exchange, self.replay_memory, self.unanswered, self.long_running, self.memory));
        self.reporter.send(self.effects).await;
        let hold = Hold::after_break(self.shared, broken, self.plan, self.session, self.reporter);
        hold.run(Vec::new(), self.messages, self.aborted).await;
    }

    /// Handles a stream that has ended too early. If it was idle, a proxy has probably closed it: further attempts
    /// suspend in time, and this one is sent again. That happens once, so that a handler that crashes uses up its
    /// attempts.
    fn cut(&self, mut error: AttemptError) -> AttemptError {
        let now = now();
        let silence = self.timeouts.idle_before_cut(self.phase == Phase::Open, now);
        let may_be_buffered = silence.is_some() && self.plan.streams_over_http1() && !self.has_frame;
        if may_be_buffered {
            error = error
                .with_hint("the stream got no answer, as behind a proxy that buffers")
                .with_hint(buffering::ADVICE);
        }
        let Some(silence) = silence.filter(|_| self.plan.can_replay && !self.session.is_running_step()) else {
            return error;
        };
        self.shared.idle_limits.on_cut(self.plan.deployment, silence, now);
        if !self.timeouts.has_idle_limit() && self.session.may_wait() { error.resending() } else { error }
    }

    fn blame_instance(&self) {
        if let Some(health) = &self.remote.health {
            health.on_failure(now());
        }
    }

    fn fail(&mut self, error: AttemptError) {
        tracing::debug!(
            invocation = %self.reporter.invocation,
            code = error.code.map(ErrorCode::as_str),
            error = %error.failure,
            "attempt failed"
        );
        let failed = self.shared.failed(error, Some(self.plan.deployment));
        self.effects.extend(self.outage_waiter.take().map(Effect::Unreachable));
        if let Some(recorder) = &mut self.recorder {
            recorder.record(&failed);
        }
        self.effects.push(failed);
        self.end();
    }

    /// Ends the request, which makes the endpoint end its response.
    fn end(&mut self) {
        self.terminal = true;
        self.timeouts.never_suspect();
        self.outage_waiter = None;
        self.unanswered = None;
        self.discard_unsent();
        self.replay_memory = None;
    }

    /// Reads and ignores the rest of the response.
    pub(super) fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Poll::Ready(Err(_)) = self.exchange.poll_send(cx, &mut self.outgoing, true) {
            return Poll::Ready(());
        }
        if !self.has_head {
            match std::task::ready!(self.exchange.poll_head(cx)) {
                Ok(_) => self.has_head = true,
                Err(_) => return Poll::Ready(()),
            }
        }
        loop {
            match std::task::ready!(self.exchange.poll_data(cx)) {
                Some(Ok(_)) => {}
                Some(Err(_)) | None => return Poll::Ready(()),
            }
        }
    }
}
