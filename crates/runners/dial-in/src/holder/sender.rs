//! The requests that a holder sends over one tunnel. Start at [`Sender::send`].

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, timeout_at};
use abide_orphans::{CHUNK_BYTES_MAX, Chunk, Order};
use abide_pacing::{RefillRate, TokenBucket};
use bytes::Bytes;
use h2::SendStream;
use h2::client::ResponseFuture;
use http::{HeaderValue, Method, Request};
use parking_lot::Mutex;
use prost::Message as _;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::relay::{Departure, Forwarded};
use crate::requests::Requests;
use crate::signature::Signer;
use crate::{http2, wire};

/// The resets that the client of an SDK gets at once, and the interval of further ones. Node.js closes its connection
/// above 1,000 at once or 33 a second, which would break all other attempts on it.
const RESETS_BURST: NonZeroU32 = NonZeroU32::new(400).expect("it is not zero");
const RESET_INTERVAL: Duration = Duration::from_millis(70);

/// Sends requests to the service behind a tunnel.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(super) requests: Requests,
    client: Arc<Client>,
    /// Keeps a draining tunnel open for the control request that this clone has sent.
    control: Option<TaskTrackerToken>,
}

struct Client {
    signer: Arc<Signer>,
    /// Whether the runner has announced [`wire::FORWARDS`].
    forwards: bool,
    resets: Mutex<TokenBucket>,
    /// Each idle attempt holds a clone.
    idle: Arc<()>,
    /// Counts the running control requests, which have no slots.
    controls: TaskTracker,
}

impl Sender {
    pub(super) fn new(requests: Requests, signer: Arc<Signer>, forwards: bool) -> Self {
        let resets = Mutex::new(TokenBucket::full(RefillRate::with_starts(RESET_INTERVAL, RESETS_BURST), now()));
        let client = Client { signer, forwards, resets, idle: Arc::default(), controls: TaskTracker::new() };
        Self { requests, client: Arc::new(client), control: None }
    }

    pub(super) fn forwards(&self) -> bool {
        self.client.forwards
    }

    /// Signs a request and sends its head. After an error, nothing was sent.
    pub(crate) fn send(
        &mut self,
        mut request: Request<()>,
        is_control: bool,
    ) -> Result<(ResponseFuture, SendStream<Bytes>), h2::Error> {
        let uri = std::mem::take(request.uri_mut());
        *request.uri_mut() = http2::url(&[wire::PREFIX, uri.path()].concat());
        let headers = request.headers_mut();
        for internal in [wire::VERB, wire::NAME, wire::CLAIM, wire::CONTROL] {
            headers.remove(internal);
        }
        if !self.client.forwards {
            headers.remove(wire::ORIGIN);
        }
        if is_control {
            headers.insert(wire::CONTROL, HeaderValue::from_static("true"));
            self.control = Some(self.client.controls.token());
        }
        self.client.signer.sign(uri.path(), headers);
        self.requests.send_request(request, false)
    }

    /// Waits until the tunnel carries no control request.
    pub(super) async fn until_controls_end(&self) {
        self.client.controls.close();
        self.client.controls.wait().await;
    }

    /// Ends the stream of an attempt whose leader has left. Keeps `slot` for as long as the stream is open.
    pub(crate) fn reset(&self, mut stream: Forwarded, departure: Departure, slot: impl Send + 'static) {
        if self.client.forwards {
            return stream.request.send_reset(departure.reason());
        }
        let mut resets = self.client.resets.lock();
        let allowed_at = resets.opens_at().max(now());
        resets.take(allowed_at);
        if allowed_at > now() {
            tokio::spawn(async move {
                let _slot = slot;
                let _ = timeout_at(allowed_at, stream.finish(std::future::ready(()), &())).await;
            });
        }
    }

    /// Marks one attempt as [idle](wire::IDLE) until the result is dropped.
    pub(crate) fn mark_idle(&self) -> impl Send + Sync + use<> {
        let request = self.client.forwards.then(|| self.requests.clone().send_request(http2::get(wire::IDLE), true));
        (Arc::clone(&self.client.idle), request)
    }

    pub(super) fn idle_attempts(&self) -> usize {
        Arc::strong_count(&self.client.idle) - 1
    }

    /// Passes a leader's order to the runner. `None` if the tunnel fails.
    pub(super) async fn pass(mut self, order: &Order) -> Option<Chunk> {
        let mut request = http2::get(wire::ORPHAN);
        *request.method_mut() = Method::POST;
        let (response, mut body) = self.requests.send_request(request, false).ok()?;
        body.send_data(order.encode_to_vec().into(), true).ok()?;
        http2::receive_message(response.await.ok()?.into_body(), 2 * CHUNK_BYTES_MAX).await
    }
}
