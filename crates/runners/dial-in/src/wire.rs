//! The paths and headers of tunnels, and of the requests between nodes.
//!
//! On a tunnel, the roles of TCP and HTTP/2 are reversed: the runner connects, and the holder sends the requests. Names
//! with `abide` are extensions, which the clients of the SDKs ignore.

use std::time::Duration;

use h2::Reason;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use serde::{Deserialize, Serialize};

/// The first request. Its response has the runner's token and name, and its trailers have the holder's decision.
pub(crate) const START: &str = "/_/start-tunnel";
/// Asks the runner to open another tunnel. Running attempts continue on this one.
pub(crate) const DRAIN: &str = "/_/drain-tunnel";
/// The response has a line for each change of the tunnel's [`Limits`].
pub(crate) const LIMITS: &str = "/_/abide-limits";
/// The response has a line for each change of the runner's long attempts; see [`Named`].
pub(crate) const ATTEMPTS: &str = "/_/abide-attempts";
/// The request is an [`abide_orphans::Order`], and the response an [`abide_orphans::Chunk`].
pub(crate) const ORPHAN: &str = "/_/abide-orphan";
/// While this request is open, one attempt only awaits a call and cannot suspend, so it does not count toward the slots.
pub(crate) const IDLE: &str = "/_/abide-idle";
/// Precedes the path of each request for the service. Signatures do not cover it.
pub(crate) const PREFIX: &str = "/http/in-process/9080";

pub(crate) const ENVIRONMENT: HeaderName = HeaderName::from_static("environment-id");
pub(crate) const NAME: HeaderName = HeaderName::from_static("tunnel-name");
pub(crate) const RUNNER: HeaderName = HeaderName::from_static("tunnel-worker-id");
pub(crate) const STATUS: HeaderName = HeaderName::from_static("tunnel-status");
/// Explains a status other than [`ACCEPTED`], or a request for [`DRAIN`].
pub(crate) const REASON: HeaderName = HeaderName::from_static("abide-reason");
/// The slots of a runner that serves [`LIMITS`].
pub(crate) const SLOTS: HeaderName = HeaderName::from_static("abide-slots");
/// Announces that a runner serves [`ATTEMPTS`], [`ORPHAN`] and [`IDLE`], and understands [`ABORTED`].
pub(crate) const FORWARDS: HeaderName = HeaderName::from_static("abide-forwards");
/// The [`abide_orphans::Origin`] of an attempt whose handler replays, so that it can outlive its leader.
pub const ORIGIN: HeaderName = HeaderName::from_static("abide-origin");
/// Resets the stream of an attempt that no leader wants, as after a kill. Any other reset can mean a lost leader.
pub(crate) const ABORTED: u32 = 0xab1de;
/// Marks a request that executes no step and needs no slot, such as a discovery.
pub(crate) const CONTROL: HeaderName = HeaderName::from_static("abide-control");
/// The fields of [`AttemptTimeouts`], in milliseconds.
const STEP_MAX: HeaderName = HeaderName::from_static("abide-step-max");
const INACTIVITY: HeaderName = HeaderName::from_static("abide-inactivity");
const REQUEST_LIMIT: HeaderName = HeaderName::from_static("abide-request-limit");
/// Marks a 503 of a runner that has not started the handler.
const DRAINING: HeaderName = HeaderName::from_static("x-restate-tunnel-draining");

pub(crate) const ACCEPTED: &str = "ok";
/// Clients give up for good after these two.
pub(crate) const UNAUTHORIZED: &str = "unauthorized";
pub(crate) const INVALID_NAME: &str = "bad-tunnel-name";
/// The only status after which all clients try again, so it stands for each temporary obstacle.
pub(crate) const TRY_AGAIN: &str = "too-many-tunnels";

/// What a node wants from a holder: one of [`verbs`]. The header [`NAME`] says for which runners.
pub(crate) const VERB: HeaderName = HeaderName::from_static("abide-verb");
/// The stream of the claim whose slot an attempt uses.
pub(crate) const CLAIM: HeaderName = HeaderName::from_static("abide-claim");
/// How many microseconds the invocation of a claim has waited, with the head start of its priority.
pub(crate) const WAITED: HeaderName = HeaderName::from_static("abide-waited");

/// The tenant or handler for which a claim waits, and the head start of its priority in microseconds.
pub(crate) const PARTY: HeaderName = HeaderName::from_static("abide-party");
pub(crate) const HEAD_START: HeaderName = HeaderName::from_static("abide-head-start");
/// The stream of the attempt that is idle.
pub(crate) const STREAM: HeaderName = HeaderName::from_static("abide-stream");

pub(crate) mod verbs {
    /// Keep [`IDLE`](super::IDLE) open at the runner of an attempt until this stream ends.
    pub(crate) const IDLE: &str = "idle";
    /// Forward the request to a runner with a free slot.
    pub(crate) const ATTEMPT: &str = "attempt";
    /// Forward the request to the newest runner.
    pub(crate) const CONTROL: &str = "control";
    /// Respond when a slot is free, and keep it for this node until it is used or the stream ends.
    pub(crate) const CLAIM: &str = "claim";
    /// Respond with a line of JSON for each change of the runners' presence.
    pub(crate) const FOLLOW: &str = "follow";
    /// Respond with a report on the runners of the name, or of all names.
    pub(crate) const REPORT: &str = "report";
}

/// The timeouts of an attempt, which its runner has to keep if the leader is lost.
#[derive(Debug, Clone, Copy)]
pub struct AttemptTimeouts {
    /// How long the handler may be silent before its request ends. Zero from nodes up to 0.6, which do not send it.
    pub inactivity: Duration,
    /// How long the handler may be silent before it is aborted.
    pub step_max: Duration,
    /// The deployment's setting for the [`abide_orphans::RequestLimit`].
    pub request_limit: Option<Duration>,
}

impl AttemptTimeouts {
    /// Adds the timeouts to the headers of a request.
    pub fn put(&self, headers: &mut HeaderMap) {
        let millis = |duration: Duration| HeaderValue::from(duration.as_millis() as u64);
        headers.insert(INACTIVITY, millis(self.inactivity));
        headers.insert(STEP_MAX, millis(self.step_max));
        if let Some(limit) = self.request_limit {
            headers.insert(REQUEST_LIMIT, millis(limit));
        }
    }

    /// Removes the timeouts from the headers of a request.
    pub(crate) fn take(headers: &mut HeaderMap) -> Self {
        let mut take = |name: HeaderName| headers.remove(name)?.to_str().ok()?.parse().ok().map(Duration::from_millis);
        Self {
            inactivity: take(INACTIVITY).unwrap_or_default(),
            step_max: take(STEP_MAX).unwrap_or_default(),
            request_limit: take(REQUEST_LIMIT),
        }
    }
}

/// What only the runner knows about the attempts that its program can take.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// The attempts that this tunnel may carry.
    pub(crate) slots: u32,
    pub(crate) program: Health,
}

/// A change of the attempts whose tails a runner offers. Each is the text of an [`abide_orphans::Origin`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Named {
    pub(crate) added: Vec<String>,
    pub(crate) removed: Vec<String>,
}

/// The most attempts that a runner names at a time.
pub(crate) const NAMED_MAX: usize = 8192;

/// The state of the program behind a runner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Health {
    /// Whether the answer to a ping is overdue.
    pub(crate) is_silent: bool,
    /// Counts the failures to connect, and the handlers that were not found. After each, the tunnel gets no attempts until a discovery succeeds.
    pub(crate) failures: u64,
}

/// Tells the cluster that the handler has not started.
pub(crate) fn refusal<T>(body: T) -> Response<T> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response.headers_mut().insert(DRAINING, HeaderValue::from_static("true"));
    response
}

/// Whether a runner has refused a request without starting its handler, so that it can be sent to another one.
pub fn is_draining<T>(response: &Response<T>) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE && response.headers().contains_key(DRAINING)
}

/// Whether a stream was ended before its request was processed (RFC 9113, section 8.7), so that it can be sent again.
///
/// Node.js counts a stream toward its limit for a moment after its end, and refuses the next one as excessive load.
pub fn is_refused(error: &h2::Error) -> bool {
    let is_refusal = matches!(error.reason(), Some(Reason::REFUSED_STREAM | Reason::ENHANCE_YOUR_CALM));
    error.is_remote() && (error.is_go_away() || is_refusal)
}

/// The value of a header. Empty if it is missing or is not visible ASCII.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
