//! Passes an attempt to the program, and looks after it if its leader or its tunnel is lost. Start at
//! [`Service::forward`].

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, sleep, sleep_until};
use abide_orphans::Origin;
use bytes::Bytes;
use futures::future::OptionFuture;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{Method, Request, StatusCode};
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
use crate::wire;

/// An attempt is named to the holders when it has lasted this long. Most end sooner, and cost no message.
const NAME_AFTER: Duration = Duration::from_millis(500);
/// How long the tail of an orphan waits for a leader after its step.
const ORPHAN_KEPT_FOR: Duration = Duration::from_secs(3600);
/// The same while the runner stops. A leader that holds the invocation reads the tail at once.
const STOPPING_KEPT_FOR: Duration = Duration::from_secs(5);
/// How long an unconfirmed result stays after it was sent. Its tunnel may have been silent, or its leader may die.
const SENT_KEPT_FOR: Duration = Duration::from_secs(60);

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
        let _counted = self.attempts.token();
        let (mut head, body) = request.into_parts();
        let needs_slot = head.headers.remove(wire::CONTROL).is_none();
        let mut slot = match self.slots.as_ref().filter(|_| needs_slot).map(|slots| slots.try_take(tunnel)) {
            Some(None) => return refuse(respond),
            _ if self.stopping.is_cancelled() => return refuse(respond),
            slot => slot.flatten(),
        };
        let step_max = Duration::from_millis(wire::text(&head.headers, &wire::STEP_MAX).parse().unwrap_or_default());
        let origin = head.headers.remove(wire::ORIGIN);
        head.uri = self.program.url(path);
        // Hypercorn closes its connection if the end of a request arrives after the response.
        let is_empty = body.is_end_stream() || head.method == Method::GET;
        let Some((mut requests, stream)) = self.program.connection().await else { return refuse(respond) };
        let Ok(sent) = requests.send_request(Request::from_parts(head, ()), is_empty) else { return refuse(respond) };
        drop(requests);

        let mut forwarded = Forwarded::new(sent);
        let recorder = Recorder::new(origin.is_some().then(Arc::default), &self.offers.memory, &self.stopping);
        let name = || self.offers.add(Origin::parse(origin.as_ref()?.to_str().ok()?)?, recorder.tail.clone()?);
        let on_end = |status| {
            slot = None;
            if needs_slot && status == Some(StatusCode::NOT_FOUND) {
                // The program may have reloaded other code.
                self.program.doubt();
            }
        };
        let (relayed, mut offer) = named_if_long(forwarded.relay(body, respond, &recorder, on_end), name).await;
        let is_orphan = relayed == Err(Departure::Left);
        if is_orphan && (slot.is_some() || origin.is_some()) {
            offer = offer.or_else(name);
            // Several SDKs cannot interrupt a step, so only the end of the response shows that the slot is free.
            slot.iter_mut().for_each(|slot| slot.orphan());
            finish_step(forwarded, &recorder, offer.as_ref(), step_max).await;
        } else {
            drop(forwarded);
        }
        drop((slot, stream));

        let (Some(offer), Some(tail)) = (offer, &recorder.tail) else { return };
        tail.end();
        if is_orphan {
            self.keep(&offer, ORPHAN_KEPT_FOR, STOPPING_KEPT_FOR).await;
        } else if relayed.is_ok() && recorder.has_unconfirmed_result() && self.offers.has_ample_room() {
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

/// Runs a relay, and calls `name` if it lasts for [`NAME_AFTER`].
async fn named_if_long<'a, T>(
    relay: impl Future<Output = T>,
    name: impl Fn() -> Option<Offer<'a>>,
) -> (T, Option<Offer<'a>>) {
    let mut relay = pin!(relay);
    if let Ok(relayed) = abide_clock::timeout(NAME_AFTER, &mut relay).await {
        return (relayed, None);
    }
    let offer = name();
    (relay.await, offer)
}

/// Lets an orphan finish its running steps. Resets its stream if a leader aborts it, or after a silence of `step_max`.
async fn finish_step(forwarded: Forwarded, recorder: &Recorder<'_>, offer: Option<&Offer<'_>>, step_max: Duration) {
    let silent = async {
        while now() < recorder.active_at() + step_max {
            sleep_until(recorder.active_at() + step_max).await;
        }
    };
    tokio::select! {
        biased;
        () = forwarded.wind_down(recorder) => {}
        Some(()) = OptionFuture::from(offer.map(|offer| offer.entry.aborted.cancelled())) => {}
        () = silent => {}
    }
}

fn refuse(mut respond: SendResponse<Bytes>) {
    let _ = respond.send_response(wire::refusal(()), true);
}
