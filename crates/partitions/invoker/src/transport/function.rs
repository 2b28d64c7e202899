//! Exchanges with AWS Lambda functions. A function receives the complete request as one event.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use http::{Request, Response, StatusCode};
use tokio::sync::oneshot;

use crate::connection::error::ExchangeError;
use crate::lambda::{Function, Lambda, LambdaError};
use crate::transport::outgoing::{Outgoing, PIECE_MAX};

/// Maximum size of an event. AWS rejects larger ones with the status 413.
pub(crate) const EVENT_BYTES_MAX: usize = 6 * 1024 * 1024;

type Responding = Pin<Box<dyn Future<Output = Result<Response<Bytes>, LambdaError>> + Send>>;

/// One exchange with a function. It collects the whole body of the request before it makes the call.
pub(crate) struct FunctionExchange {
    body: BytesMut,
    /// Receives the complete body of the request, which starts the call. `None` after that.
    call: Option<oneshot::Sender<Bytes>>,
    /// The call of the function. `None` after the head of the response was returned.
    response: Option<Responding>,
    /// The body of the response, empty after it was returned.
    received: Option<Bytes>,
}

impl FunctionExchange {
    pub(crate) fn start(lambda: Arc<Lambda>, function: Function, request: Request<()>) -> Self {
        let (call, body) = oneshot::channel();
        let response = async move {
            // Fails only if the exchange was dropped, together with this future.
            let body: Bytes = body.await.unwrap_or_default();
            if body.len() > EVENT_BYTES_MAX {
                let mut response = Response::new(Bytes::new());
                *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
                return Ok(response);
            }
            lambda.call(&function, &request.map(|()| body)).await
        };
        Self { body: BytesMut::new(), call: Some(call), response: Some(Box::pin(response)), received: None }
    }

    pub(crate) fn poll_head(&mut self, cx: &mut Context<'_>) -> Poll<Result<Response<()>, ExchangeError>> {
        let Some(response) = &mut self.response else {
            return Poll::Pending;
        };
        let response = ready!(response.as_mut().poll(cx));
        self.response = None;
        let (head, body) = response?.into_parts();
        self.received = Some(body);
        Poll::Ready(Ok(Response::from_parts(head, ())))
    }

    pub(crate) fn poll_data(&mut self) -> Poll<Option<Result<Bytes, ExchangeError>>> {
        match &mut self.received {
            None => Poll::Pending,
            Some(body) if body.is_empty() => Poll::Ready(None),
            Some(body) => Poll::Ready(Some(Ok(std::mem::take(body)))),
        }
    }

    pub(crate) fn poll_send(&mut self, outgoing: &mut Outgoing, end: bool) -> Poll<Result<(), ExchangeError>> {
        while let Some(piece) = outgoing.take(PIECE_MAX) {
            // The rest of a body that is too large is not needed.
            if self.call.is_some() && self.body.len() <= EVENT_BYTES_MAX {
                self.body.extend_from_slice(&piece);
            }
        }
        if end && let Some(call) = self.call.take() {
            // The receiver is dropped after a response, which cannot precede the request.
            let _ = call.send(std::mem::take(&mut self.body).freeze());
        }
        Poll::Ready(Ok(()))
    }
}
