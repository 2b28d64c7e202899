//! Passes an attempt to the program, and looks after it if its leader or its tunnel is lost. Start at
//! [`Service::forward`].

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep, sleep_until};
use abide_orphans::{Origin, RequestLimit};
use bytes::Bytes;
use futures::future::OptionFuture;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Method, Request, StatusCode};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::offers::{Offer, Offers};
use super::program::Program;
use super::recorder::Recorder;
use super::slots::Slots;
use crate::key::ConnectKey;
use crate::relay::{Departure, Forwarded};
use crate::signature::Verifier;
use crate::wire::{self, AttemptTimeouts};

/// An attempt is named to the holders when it has lasted this long. Most end sooner, and cost no message.
const NAME_AFTER: Duration = Duration::from_millis(500);
/// How long the tail of an orphan waits for a leader after its step.
const ORPHAN_KEPT_FOR: Duration = Duration::from_secs(3600);
/// The same while the runner stops. A leader that holds the invocation reads the tail at once.
const STOPPING_KEPT_FOR: Duration = Duration::from_secs(5);
/// How long an unconfirmed result stays after it was sent. Its tunnel may have been silent, or its leader may die.
const SENT_KEPT_FOR: Duration = Duration::from_secs(60);

/// With fewer attempts at a time, a runner keeps one tunnel, because each tunnel takes memory of a node.
const BUSY_ATTEMPTS: usize = 32;

/// What the tunnels of a runner share.
pub(super) struct Service {
    pub(super) key: ConnectKey,
    pub(super) name: String,
    pub(super) id: String,
    pub(super) verifier: Verifier,
    pub(super) slots: Option<Slots>,
    pub(super) program: Program,
    pub(super) stopping: CancellationToken,
    pub(super) offers: Offers,
    /// Notified when the holder of a new tunnel knows the offers.
    pub(super) named: Notify,
    /// The ids of the tunnels whose holders know the offers, and have not asked for another tunnel.
    pub(super) serving: Mutex<BTreeSet<u64>>,
    /// Notified when an attempt arrives beside [`BUSY_ATTEMPTS`] others.
    pub(super) busy: Notify,
    /// The requests for the program, until their tails are no longer needed.
    pub(super) attempts: TaskTracker,
    /// The tunnels. Each ends after its last stream once the runner stops.
    pub(super) tasks: TaskTracker,
}

impl Service {
    /// Passes a request that has arrived on `tunnel` to the program.
    pub(super) async fn forward(
        &self,
        tunnel: u64,
        path: &str,
        request: Request<RecvStream>,
        respond: SendResponse<Bytes>,
    ) {
        if self.attempts.len() >= BUSY_ATTEMPTS {
            self.busy.notify_waiters();
        }
        let _counted = self.attempts.token();
        let (mut head, body) = request.into_parts();
        let needs_slot = head.headers.remove(wire::CONTROL).is_none();
        let mut slot = match self.slots.as_ref().filter(|_| needs_slot).map(|slots| slots.try_take(tunnel)) {
            Some(None) => return refuse(respond),
            _ if self.stopping.is_cancelled() => return refuse(respond),
            slot => slot.flatten(),
        };
        let timeouts = AttemptTimeouts::take(&mut head.headers);
        let origin = head.headers.remove(wire::ORIGIN);
        head.uri = self.program.url(path);
        // Hypercorn closes its connection if the end of a request arrives after the response.
        let is_empty = body.is_end_stream() || head.method == Method::GET;
        let Some((link, stream)) = self.program.connection().await else { return refuse(respond) };
        let sent = link.requests.clone().send_request(Request::from_parts(head, ()), is_empty);
        let Ok(sent) = sent else { return refuse(respond) };

        let mut forwarded = Forwarded::new(sent);
        let recorder = Recorder::new(origin.is_some().then(Arc::default), &self.offers.memory, &link.stopping);
        let begun = recorder.active_at();
        let limit = RequestLimit::new(timeouts.request_limit, link.is_http1);
        let watch = || end_when_due(&recorder, &link.stopping, limit, begun);
        let name = || self.offers.add(Origin::parse(origin.as_ref()?.to_str().ok()?)?, recorder.tail.clone()?);
        let on_end = |status| {
            slot = None;
            if needs_slot && status == Some(StatusCode::NOT_FOUND) {
                // The program may have reloaded other code.
                self.program.doubt();
            }
        };
        let (relayed, mut offer) = watch_if_long(forwarded.relay(body, respond, &recorder, on_end), name, watch).await;
        let is_orphan = relayed == Err(Departure::Left);
        if is_orphan && (slot.is_some() || origin.is_some()) {
            offer = offer.or_else(name);
            // Several SDKs cannot interrupt a step, so only the end of the response shows that the slot is free.
            slot.iter_mut().for_each(|slot| slot.orphan());
            tokio::select! {
                biased;
                () = finish_steps(forwarded, &recorder, offer.as_ref(), timeouts) => {}
                never = watch() => match never {},
            }
        } else {
            drop(forwarded);
        }
        let has_unconfirmed_result = recorder.has_unconfirmed_result();
        let tail = recorder.tail;
        drop((slot, stream, link));

        let (Some(offer), Some(tail)) = (offer, tail) else { return };
        tail.end();
        if is_orphan {
            self.keep(&offer, ORPHAN_KEPT_FOR, STOPPING_KEPT_FOR).await;
        } else if relayed.is_ok() && has_unconfirmed_result && self.offers.has_ample_room() {
            self.keep(&offer, SENT_KEPT_FOR, Duration::ZERO).await;
        }
    }

    /// Waits until a leader releases a tail, but at most for `time`, or for `when_stopping` after the runner's signal.
    async fn keep(&self, offer: &Offer<'_>, time: Duration, when_stopping: Duration) {
        let stopped = async {
            self.stopping.cancelled().await;
            sleep(when_stopping).await;
        };
        tokio::select! {
            biased;
            () = offer.entry.released.cancelled() => {}
            () = sleep(time) => {}
            () = stopped => {}
        }
    }
}

/// Runs a relay. If it lasts for [`NAME_AFTER`], calls `name`, and runs `watch` beside it.
async fn watch_if_long<'a, T, Watch: Future<Output = Infallible>>(
    relay: impl Future<Output = T>,
    name: impl Fn() -> Option<Offer<'a>>,
    watch: impl Fn() -> Watch,
) -> (T, Option<Offer<'a>>) {
    let mut relay = pin!(relay);
    if let Ok(relayed) = abide_clock::timeout(NAME_AFTER, &mut relay).await {
        return (relayed, None);
    }
    let offer = name();
    tokio::select! {
        biased;
        relayed = relay => (relayed, offer),
        never = watch() => match never {},
    }
}

/// Winds a request down when the runner or its program stops, or at the limit.
async fn end_when_due(
    recorder: &Recorder<'_>,
    stopping: &CancellationToken,
    limit: Option<RequestLimit>,
    begun: Instant,
) -> Infallible {
    let until_age = |age: Option<Duration>| async move {
        match age {
            Some(age) => sleep_until(begun + age).await,
            None => pending().await,
        }
    };
    stopping.run_until_cancelled(until_age(limit.map(|limit| limit.wind_down_after))).await;
    recorder.wind_down();
    until_age(limit.and_then(|limit| limit.end_after)).await;
    recorder.end_request();
    pending().await
}

/// Lets an orphan finish its running steps. Resets its stream if a leader aborts it, or if it is silent for too long.
async fn finish_steps(
    forwarded: Forwarded,
    recorder: &Recorder<'_>,
    offer: Option<&Offer<'_>>,
    timeouts: AttemptTimeouts,
) {
    let may_end = async {
        tokio::select! {
            biased;
            () = poll_fn(|cx| recorder.poll_orphan(cx)) => {}
            () = until_silent(recorder, timeouts.inactivity) => {}
        }
    };
    tokio::select! {
        biased;
        () = forwarded.finish(may_end, recorder) => {}
        Some(()) = OptionFuture::from(offer.map(|offer| offer.entry.aborted.cancelled())) => {}
        () = until_silent(recorder, timeouts.step_max) => {}
    }
}

async fn until_silent(recorder: &Recorder<'_>, duration: Duration) {
    while now() < recorder.active_at() + duration {
        sleep_until(recorder.active_at() + duration).await;
    }
}

fn refuse(mut respond: SendResponse<Bytes>) {
    let _ = respond.send_response(wire::refusal(()), true);
}
