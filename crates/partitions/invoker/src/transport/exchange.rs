//! An *exchange* is one request with its response, over HTTP/2, over HTTP/1.1, or as a call of an AWS Lambda function.
//!
//! Over HTTP, the two bodies are independent, so the response can begin before the request has ended.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use abide_dial_in::{Departure, Forwarded, Opened, Slot, is_draining, is_refused};
use abide_schema::HttpVersion;
use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Request, Response};
use tokio_util::sync::CancellationToken;

use crate::connection::error::ExchangeError;
use crate::transport::function::FunctionExchange;
use crate::transport::http1::{BeyondLimit, Http1};
use crate::transport::http2_pool::Lease;
use crate::transport::outgoing::{Outgoing, PIECE_MAX};
use crate::transport::pool::{OwnConnection, Remote};

/// The most header bytes that a request on a shared connection may add to the headers of its deployment. A request with
/// more gets a connection of its own. Servers close the whole connection if the headers of one request exceed their
/// limit, which can be 8 KiB.
const SHARED_HEADER_BYTES_MAX: usize = 4096;
/// The maximum number of connections that a request tries before it fails.
const CONNECTIONS_MAX: u32 = 3;

/// A request and its response, which can start before the request has ended. Dropping it resets the
/// stream.
#[expect(clippy::large_enum_variant, reason = "the usual exchange needs no allocation")]
pub(crate) enum Exchange {
    Http2(Http2),
    Http1(Box<Http1>),
    Function(Box<FunctionExchange>),
}

pub(crate) struct Http2 {
    request: SendStream<Bytes>,
    request_ended: bool,
    /// Resolves to the head of the response. `None` afterwards, because h2 panics if it is polled again.
    response: Option<ResponseFuture>,
    body: Option<RecvStream>,
    carrier: Carrier,
}

/// What a stream occupies until it is dropped.
enum Carrier {
    Pooled { lease: Lease, _own_connection: Option<OwnConnection> },
    Tunnel(Slot),
}

impl Exchange {
    /// Sends the head of the request. A runner gets it without a slot, so attempts use [`Self::at_runner`].
    pub(crate) async fn start(
        remote: &std::sync::Arc<Remote>,
        version: HttpVersion,
        mut request: Request<()>,
    ) -> Result<Self, ExchangeError> {
        if let Some(name) = &remote.address.runners {
            return Self::at_runner(remote.options.control_slot(name).await?, request);
        }
        if let Some(key) = &remote.address.id_token {
            let tokens = remote.id_tokens();
            tokens.authorize(key, request.headers_mut()).await?;
        }
        if let Some(function) = remote.address.function.clone() {
            let exchange = FunctionExchange::start(remote.lambda(), function, request);
            return Ok(Self::Function(Box::new(exchange)));
        }
        match version {
            HttpVersion::Http2 => Http2::start(remote, request).await.map(Self::Http2),
            HttpVersion::Http11 => {
                let exchange = Http1::start(remote, request).await?;
                Ok(Self::Http1(Box::new(exchange)))
            }
        }
    }

    /// Sends the head of the request to a runner.
    pub(crate) fn at_runner(slot: Slot, request: Request<()>) -> Result<Self, ExchangeError> {
        let Opened { response, request, slot } =
            slot.open(request).map_err(|reason| ExchangeError::Refused(reason.to_owned()))?;
        let carrier = Carrier::Tunnel(slot);
        Ok(Self::Http2(Http2 { request, request_ended: false, response: Some(response), body: None, carrier }))
    }

    /// Whether other attempts need what this exchange occupies: the slot of a runner, or a whole connection. `None` if it
    /// occupies neither.
    pub(crate) fn is_needed(&self) -> Option<bool> {
        match self {
            Self::Http2(Http2 { carrier: Carrier::Tunnel(slot), .. }) => Some(slot.demand().is_set()),
            Self::Http1(exchange) => Some(exchange.remote.lacks_connections()),
            _ => None,
        }
    }

    /// Cancelled when the endpoint announces the end of the connection. `None` if the transport cannot tell.
    pub(crate) fn goaway(&self) -> Option<&CancellationToken> {
        match self {
            Self::Http2(Http2 { carrier: Carrier::Pooled { lease, .. }, .. }) => Some(lease.goaway()),
            _ => None,
        }
    }

    /// Sends no further request over the connection of this exchange, because its process may be stopping.
    pub(crate) fn retire_connection(&mut self) {
        match self {
            Self::Http2(Http2 { carrier: Carrier::Pooled { lease, .. }, .. }) => lease.retire_connection(),
            Self::Http1(exchange) => exchange.is_reusable = false,
            Self::Http2(_) | Self::Function(_) => {}
        }
    }

    /// Whether the exchange is with a runner, and the node that holds its tunnel has stopped or is unreachable.
    pub(crate) fn has_lost_holder(&self) -> bool {
        matches!(self, Self::Http2(Http2 { carrier: Carrier::Tunnel(slot), .. }) if slot.has_lost_holder())
    }

    /// The head of the response. Pending after it was returned once.
    pub(crate) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response<()>, ExchangeError>> {
        match self {
            Self::Http2(exchange) => {
                let Some(response) = &mut exchange.response else {
                    return Poll::Pending;
                };
                let response = ready!(Pin::new(response).poll(cx));
                exchange.response = None;
                if matches!(exchange.carrier, Carrier::Tunnel(_))
                    && response.as_ref().map_or_else(is_refused, is_draining)
                {
                    return Poll::Ready(Err(ExchangeError::Refused("the runner is stopping or busy".to_owned())));
                }
                let (parts, body) = response.map_err(before_response)?.into_parts();
                exchange.body = Some(body);
                Poll::Ready(Ok(Response::from_parts(parts, ())))
            }
            Self::Http1(exchange) => exchange.poll_head(cx),
            Self::Function(exchange) => exchange.poll_head(cx),
        }
    }

    /// The next piece of the response's body. Pending before its head was returned.
    pub(crate) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ExchangeError>>> {
        match self {
            Self::Http2(exchange) => exchange.poll_data(cx),
            Self::Http1(exchange) => exchange.poll_data(cx),
            Self::Function(exchange) => exchange.poll_data(),
        }
    }

    /// Sends `outgoing`, and the end of the body if `end` is set. Ready when everything is sent.
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        outgoing: &mut Outgoing,
        end: bool,
    ) -> Poll<Result<(), ExchangeError>> {
        match self {
            Self::Http2(exchange) => exchange.poll_send(cx, outgoing, end),
            Self::Http1(exchange) => exchange.poll_send(cx, outgoing, end),
            Self::Function(exchange) => exchange.poll_send(outgoing, end),
        }
    }

    /// Resets the stream, so that the endpoint notices immediately.
    pub(crate) fn reset(self, departure: Departure) {
        let Self::Http2(Http2 { mut request, response, body, carrier, .. }) = self else { return };
        match carrier {
            Carrier::Tunnel(slot) => slot.reset(Forwarded { request, head: response, body }, departure),
            Carrier::Pooled { .. } => request.send_reset(Reason::CANCEL),
        }
    }

    /// Lets another attempt use the runner's slot until the result is dropped.
    pub(crate) fn mark_idle(&self) -> Box<dyn Any + Send + Sync> {
        match self {
            Self::Http2(Http2 { carrier: Carrier::Tunnel(slot), request, .. }) => slot.mark_idle(request),
            _ => Box::new(()),
        }
    }

    /// Whether this node has closed the connection, because the endpoint answered no ping.
    pub(crate) fn has_missed_ping(&self) -> bool {
        matches!(self, Self::Http2(Http2 { carrier: Carrier::Pooled { lease, .. }, .. }) if lease.has_missed_ping())
    }
}

impl Http2 {
    async fn start(remote: &std::sync::Arc<Remote>, request: Request<()>) -> Result<Self, ExchangeError> {
        let is_large = size(&remote.address.headers) + SHARED_HEADER_BYTES_MAX < size(request.headers());
        let own_connection = if is_large { remote.own_connection().await } else { None };
        let is_isolated = is_large || request.extensions().get::<BeyondLimit>().is_some();
        let mut connections = 0;
        loop {
            let lease = if is_isolated { remote.isolated_stream().await? } else { remote.stream().await? };
            let sent = match lease.sender().ready().await {
                Ok(mut sender) => sender.send_request(clone_head(&request), false),
                Err(error) => Err(error),
            };
            match sent {
                Ok((response, request)) => {
                    return Ok(Self {
                        request,
                        request_ended: false,
                        response: Some(response),
                        body: None,
                        carrier: Carrier::Pooled { lease, _own_connection: own_connection },
                    });
                }
                // The connection has just ended, or has no stream ID left. Nothing was sent, so another one can be used.
                Err(error) if error.is_io() || error.is_go_away() || lease.has_connection_ended() => {
                    lease.retire_connection();
                    connections += 1;
                    if connections == CONNECTIONS_MAX {
                        return Err(ExchangeError::Refused(error.to_string()));
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ExchangeError>>> {
        let Some(body) = &mut self.body else {
            return Poll::Pending;
        };
        match ready!(body.poll_data(cx)) {
            Some(Ok(data)) => {
                // Release the window immediately; back-pressure comes from not polling.
                let _ = body.flow_control().release_capacity(data.len());
                Poll::Ready(Some(Ok(data)))
            }
            // A server that has completed its response may reset the request with NO_ERROR.
            Some(Err(error)) if error.reason() == Some(Reason::NO_ERROR) => Poll::Ready(None),
            Some(Err(error)) => Poll::Ready(Some(Err(error.into()))),
            None => Poll::Ready(None),
        }
    }

    fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        outgoing: &mut Outgoing,
        end: bool,
    ) -> Poll<Result<(), ExchangeError>> {
        if self.request_ended {
            outgoing.clear();
            return Poll::Ready(Ok(()));
        }
        while !outgoing.is_empty() {
            self.request.reserve_capacity(outgoing.len().min(PIECE_MAX));
            let capacity = self.request.capacity();
            if capacity == 0 {
                match ready!(self.request.poll_capacity(cx)) {
                    Some(Ok(_)) => continue,
                    Some(Err(error)) => return Poll::Ready(Err(error.into())),
                    None => {
                        let reason = "the endpoint closed the stream".to_owned();
                        return Poll::Ready(Err(ExchangeError::Broken(reason)));
                    }
                }
            }
            if let Some(piece) = outgoing.take(capacity) {
                let last = end && outgoing.is_empty();
                self.request.send_data(piece, last)?;
                self.request_ended = last;
            }
        }
        if end && !self.request_ended {
            self.request_ended = true;
            self.request.send_data(Bytes::new(), true)?;
        }
        Poll::Ready(Ok(()))
    }
}

/// Converts an error that precedes the response. A stream that the endpoint has not processed counts as refused, so
/// that it can be sent again (RFC 9113, section 8.7). That includes a GOAWAY, because h2 reports it only to the streams
/// after the last one that the endpoint may have processed.
fn before_response(error: h2::Error) -> ExchangeError {
    let is_refused = error.is_go_away() || error.reason() == Some(Reason::REFUSED_STREAM);
    if error.is_remote() && is_refused { ExchangeError::Refused(error.to_string()) } else { error.into() }
}

fn size(headers: &HeaderMap) -> usize {
    let sizes = headers.iter();
    sizes.map(|(name, value)| name.as_str().len() + value.len()).sum()
}

fn clone_head(request: &Request<()>) -> Request<()> {
    let mut clone = Request::new(());
    *clone.method_mut() = request.method().clone();
    *clone.uri_mut() = request.uri().clone();
    *clone.headers_mut() = request.headers().clone();
    clone
}
