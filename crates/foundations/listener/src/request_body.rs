//! Reads the body of a request, within limits of size, time and memory. Start at [`read_body`].

use std::fmt::Display;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::Body;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, timeout_at};

use crate::budget::{BodyMemory, BudgetError, ByteBudget};
use crate::room::Parties;

/// Maximum time between two frames of a body.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);
/// Slower clients are disconnected, because the received part of a body occupies memory.
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;

/// Why a body cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body exceeds the limit.
    #[error("the body is too long")]
    TooLong,
    /// The client sends too slowly.
    #[error("timed out waiting for more data")]
    Stalled,
    /// The connection or the stream broke.
    #[error("{0}")]
    Broken(String),
    /// Other requests use all memory.
    #[error(transparent)]
    NoMemory(#[from] BudgetError),
}

/// Reads the whole body. Does not copy a body that consists of one frame, as most do. Keep the
/// reservation as long as the body is in memory. It counts for the `parties` of the request.
///
/// # Errors
/// The body exceeds `bytes_max` or a deadline, the client disconnected, or `budget` stays exhausted.
pub async fn read_body<B>(
    mut body: B,
    bytes_max: usize,
    budget: &ByteBudget,
    parties: impl Fn() -> Parties,
) -> Result<(Bytes, BodyMemory), BodyError>
where
    B: Body<Data = Bytes, Error: Display> + Unpin,
{
    let mut start = Instant::now();
    let announced = body.size_hint().exact();
    if announced.is_some_and(|length| length > bytes_max as u64) {
        return Err(BodyError::TooLong);
    }
    let mut reservation = BodyMemory::default();
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    while !body.is_end_stream() {
        let received = first.len() + rest.len();
        let now = match received {
            0 => start,
            _ => Instant::now(),
        };
        let frame = timeout_at(deadline(start, now, received), body.frame()).await;
        let Some(frame) = frame.map_err(|_| BodyError::Stalled)? else {
            break;
        };
        let frame = frame.map_err(|error| BodyError::Broken(error.to_string()))?;
        let Ok(data) = frame.into_data() else {
            // Trailers are ignored.
            continue;
        };
        let length = received + data.len();
        if bytes_max < length {
            return Err(BodyError::TooLong);
        }
        if !reservation.covers(length) {
            // All at once if possible: bodies that hold a part of their memory can block each other.
            let wanted = announced.and_then(|length| usize::try_from(length).ok());
            let wanted = wanted.unwrap_or(length + length / 2).clamp(length, bytes_max);
            let asked = Instant::now();
            // The client cannot send more than the window of the connection while this waits.
            Box::pin(reservation.grow_to(budget, wanted, parties())).await?;
            start += asked.elapsed();
        }
        if first.is_empty() && rest.is_empty() {
            first = data;
        } else {
            if rest.is_empty() {
                rest.extend_from_slice(&std::mem::take(&mut first));
            }
            rest.extend_from_slice(&data);
        }
    }
    let bytes = if rest.is_empty() { first } else { rest.freeze() };
    Ok((bytes, reservation))
}

/// When the next frame must have arrived.
fn deadline(start: Instant, now: Instant, received: usize) -> Instant {
    let for_size = Duration::from_secs(received as u64 / BYTES_PER_SECOND_MIN);
    (now + FRAME_TIMEOUT).min(start + FRAME_TIMEOUT + for_size)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use http_body_util::Full;

    use super::*;

    #[test]
    fn slow_clients_get_time_for_what_they_have_sent() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(deadline(start, start, 0), after(60));
        assert_eq!(deadline(start, after(50), 10), after(60));
        assert_eq!(deadline(start, after(50), 1 << 20), after(110));
        assert_eq!(deadline(start, after(100), 1 << 20), after(124));
    }

    #[tokio::test]
    async fn large_bodies_share_the_memory() {
        let budget = ByteBudget::new(1 << 20);
        let body = || Full::new(Bytes::from(vec![0; 700 << 10]));
        let read = async || read_body(body(), usize::MAX, &budget, || Parties::only(())).await;
        // One body may exceed the budget.
        let held = [read().await.unwrap().1, read().await.unwrap().1];
        let mut waiting = std::pin::pin!(read());
        assert!(futures::poll!(waiting.as_mut()).is_pending());
        drop(held);
        assert!(waiting.await.is_ok());
        let too_long = read_body(body(), 600 << 10, &budget, || Parties::only(())).await;
        assert_eq!(too_long.err(), Some(BodyError::TooLong));
    }
}
