//! The body of a gRPC request, whose large messages take their memory from a budget.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body::{Body, Frame};

use crate::budget::{BodyMemory, BudgetError, ByteBudget};
use crate::room::Parties;

/// Number of bytes before each message: a flag and the length.
const PREFIX_BYTES: usize = 5;

/// The body of a gRPC request.
///
/// Before the data of a large message is received, its memory is reserved. The memory is freed when the
/// message is complete and the reader asks for more. All gRPC requests together are one party.
pub struct GrpcBody<B> {
    body: B,
    budget: ByteBudget,
    messages: Messages,
    /// Waits for the memory of a message.
    reserving: Option<BoxFuture<'static, Result<BodyMemory, BudgetError>>>,
    reservation: BodyMemory,
}

impl<B> GrpcBody<B> {
    /// Wraps a body.
    pub fn new(body: B, budget: ByteBudget) -> Self {
        Self { body, budget, messages: Messages::default(), reserving: None, reservation: BodyMemory::default() }
    }
}

impl<B> Body for GrpcBody<B>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Unpin,
{
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(reserving) = &mut self.reserving {
            let reserved = ready!(reserving.as_mut().poll(cx));
            self.reserving = None;
            self.reservation = reserved?;
        }
        if self.messages.missing == 0 {
            self.reservation = BodyMemory::default();
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        if let Some(length) = data.and_then(|data| self.messages.advance(data)) {
            // Of the message before.
            self.reservation = BodyMemory::default();
            let budget = self.budget.clone();
            let reserving = async move { budget.reserve(length, Parties::only("gRPC")).await };
            self.reserving = Some(reserving.boxed());
        }
        Poll::Ready(frame.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// Finds the boundaries of messages.
#[derive(Default)]
struct Messages {
    prefix: [u8; PREFIX_BYTES],
    prefix_length: usize,
    /// Bytes of the current message that have not arrived.
    missing: usize,
}

impl Messages {
    /// Returns the length of the last message that begins in `data`.
    fn advance(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut last = None;
        while !data.is_empty() {
            if self.missing > 0 {
                let count = self.missing.min(data.len());
                self.missing -= count;
                data = &data[count..];
                continue;
            }
            let count = (PREFIX_BYTES - self.prefix_length).min(data.len());
            let end = self.prefix_length + count;
            self.prefix[self.prefix_length..end].copy_from_slice(&data[..count]);
            self.prefix_length = end;
            data = &data[count..];
            if let ([_, length @ ..], PREFIX_BYTES) = (self.prefix, end) {
                self.prefix_length = 0;
                self.missing = u32::from_be_bytes(length) as usize;
                last = Some(self.missing);
            }
        }
        last
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use http_body_util::{BodyExt as _, Full};

    use super::*;

    fn message(length: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend(u32::try_from(length).unwrap().to_be_bytes());
        bytes.resize(PREFIX_BYTES + length, 7);
        bytes
    }

    #[test]
    fn messages_are_found_in_any_pieces() {
        let all = [message(3), message(0), message(70_000)].concat();
        for size in [1, 2, 7, 1000, all.len()] {
            let mut messages = Messages::default();
            let found: Vec<usize> = all.chunks(size).filter_map(|piece| messages.advance(piece)).collect();
            assert_eq!(found.last(), Some(&70_000), "{size}");
            assert_eq!((messages.missing, messages.prefix_length), (0, 0));
        }
    }

    #[tokio::test]
    async fn a_large_message_waits_for_memory() {
        let budget = ByteBudget::new(1 << 20);
        let start = || Full::new(Bytes::from(message(700 << 10)[..PREFIX_BYTES].to_vec()));
        let mut bodies = Vec::new();
        let mut read = async || {
            let mut body = GrpcBody::new(start(), budget.clone());
            assert!(body.frame().await.unwrap().is_ok());
            let next = body.frame().now_or_never();
            bodies.push(body);
            next.is_some()
        };
        // One message may exceed the budget.
        assert_eq!([read().await, read().await, read().await], [true, true, false]);
        drop(bodies);
    }
}
