//! Copies a request to the next party, and its response back. Start at [`Forwarded::relay`].

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use abide_clock::timeout;
use bytes::Bytes;
use futures::FutureExt as _;
use h2::client::ResponseFuture;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{Response, StatusCode};

use crate::http2::{receive, send, until_reset};
use crate::wire;

/// How long a request may stay open after its response has ended. Servers close a connection on which many streams are
/// reset, so a relay waits for the regular end.
const REQUEST_END_TIMEOUT: Duration = Duration::from_secs(5);

/// Sees the data that passes a relay.
pub(crate) trait Observer: Sync {
    /// Returns whether to pass the data on now.
    fn on_request(&self, _data: &Bytes) -> bool {
        true
    }

    /// The next data that was held back and has to be sent after all, or `None` if the request has to end.
    fn poll_request(&self, _cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        Poll::Pending
    }

    fn on_response(&self, _data: &[u8]) {}
}

impl Observer for () {}

/// Why a client has left before the end of the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// No leader wants the attempt, as after a kill.
    Aborted,
    /// The step may finish. Another leader may want its result.
    Left,
}

impl Departure {
    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::Aborted => Reason::from(wire::ABORTED),
            Self::Left => Reason::CANCEL,
        }
    }
}

/// A request that was sent toward a program, and its response. Dropping it resets the stream.
pub struct Forwarded {
    /// The body of the request.
    pub request: SendStream<Bytes>,
    /// The head of the response, until it has arrived.
    pub head: Option<ResponseFuture>,
    /// The body of the response, after its head.
    pub body: Option<RecvStream>,
}

/// The end of a copy that has failed.
enum Broken {
    Source,
    Sink,
}

/// The way back to the client of a relay.
struct Client {
    respond: SendResponse<Bytes>,
    body: Option<SendStream<Bytes>>,
    status: Option<StatusCode>,
}

impl Forwarded {
    pub(crate) fn new((head, request): (ResponseFuture, SendStream<Bytes>)) -> Self {
        Self { request, head: Some(head), body: None }
    }

    /// Copies both bodies. Calls `on_end` with the status as soon as the next party has ended or broken its response.
    ///
    /// # Errors
    /// The client has left first. `on_end` was not called.
    pub(crate) async fn relay(
        &mut self,
        mut body: RecvStream,
        respond: SendResponse<Bytes>,
        observer: &impl Observer,
        on_end: impl FnOnce(Option<StatusCode>),
    ) -> Result<(), Departure> {
        let mut client = Client { respond, body: None, status: None };
        let forth =
            copy(&mut body, &mut self.request, |data| observer.on_request(data), |cx| observer.poll_request(cx));
        let mut forth = pin!(forth.fuse());
        let mut is_sent = false;
        let returned = {
            let mut back = pin!(client.answer(&mut self.head, &mut self.body, observer));
            loop {
                tokio::select! {
                    biased;
                    returned = &mut back => break returned,
                    // A server may stop reading before its response ends.
                    sent = &mut forth => match sent {
                        Err(Broken::Source) => break Err(Broken::Sink),
                        Ok(()) | Err(Broken::Sink) => is_sent = true,
                    },
                }
            }
        };
        if matches!(returned, Err(Broken::Sink)) {
            return Err(client.departure());
        }
        on_end(client.status);
        if returned.is_ok() && !is_sent {
            let _ = timeout(REQUEST_END_TIMEOUT, forth).await;
        }
        Ok(())
    }

    /// Reads the rest of the response, which only `observer` gets. Ends the request when `may_end` completes.
    pub(crate) async fn finish(self, may_end: impl Future<Output = ()>, observer: &impl Observer) {
        let Self { mut request, head, mut body } = self;
        let mut reading = pin!(async {
            if let Some(head) = head {
                body = head.await.ok().map(Response::into_body);
            }
            while let Some(body) = &mut body
                && let Ok(Some(data)) = receive(body).await
            {
                observer.on_response(&data);
                let _ = body.flow_control().release_capacity(data.len());
            }
        });
        let is_read = tokio::select! {
            biased;
            () = &mut reading => true,
            () = may_end => false,
        };
        let _ = request.send_data(Bytes::new(), true);
        if !is_read {
            reading.await;
        }
    }
}

impl Client {
    async fn answer(
        &mut self,
        head: &mut Option<ResponseFuture>,
        body: &mut Option<RecvStream>,
        observer: &impl Observer,
    ) -> Result<(), Broken> {
        let Some(waiting) = head.as_mut() else { return Ok(()) };
        let received = tokio::select! {
            biased;
            received = waiting => received,
            _ = poll_fn(|cx| self.respond.poll_reset(cx)) => return Err(Broken::Sink),
        };
        *head = None;
        let response = received.map_err(|error| {
            self.respond.send_reset(if wire::is_refused(&error) {
                Reason::REFUSED_STREAM
            } else {
                Reason::INTERNAL_ERROR
            });
            Broken::Source
        })?;
        let (parts, from) = response.into_parts();
        self.status = Some(parts.status);
        let from = body.insert(from);
        let to = self.respond.send_response(Response::from_parts(parts, ()), false).map_err(|_| Broken::Sink)?;
        let to = self.body.insert(to);
        let observe = |data: &Bytes| {
            observer.on_response(data);
            true
        };
        let copied = copy(from, to, observe, |_| Poll::Pending).await;
        if matches!(copied, Err(Broken::Source)) {
            to.send_reset(Reason::INTERNAL_ERROR);
        }
        copied
    }

    fn departure(mut self) -> Departure {
        let cx = &mut Context::from_waker(Waker::noop());
        let reset = match &mut self.body {
            Some(body) => body.poll_reset(cx),
            None => self.respond.poll_reset(cx),
        };
        match reset {
            Poll::Ready(Ok(reason)) if reason == Departure::Aborted.reason() => Departure::Aborted,
            _ => Departure::Left,
        }
    }
}

/// Copies the data of a body that `passes`. `poll_inserted` can add data, or end the body early with `None`. The source
/// gets its window back only when the sink has taken the data.
async fn copy(
    from: &mut RecvStream,
    to: &mut SendStream<Bytes>,
    passes: impl Fn(&Bytes) -> bool,
    poll_inserted: impl Fn(&mut Context<'_>) -> Poll<Option<Bytes>>,
) -> Result<(), Broken> {
    loop {
        let (data, is_inserted) = tokio::select! {
            biased;
            data = poll_fn(&poll_inserted) => (data, true),
            data = receive(from) => (data.map_err(|_| Broken::Source)?, false),
            () = until_reset(to) => return Err(Broken::Sink),
        };
        let is_last = data.is_none() || !is_inserted && from.is_end_stream();
        let data = data.unwrap_or_default();
        let received_bytes = if is_inserted { 0 } else { data.len() };
        if received_bytes == 0 || passes(&data) {
            send(to, data, is_last).await.map_err(|_| Broken::Sink)?;
            if is_last {
                return Ok(());
            }
        }
        let _ = from.flow_control().release_capacity(received_bytes);
    }
}
