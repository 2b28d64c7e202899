//! The sizes that a call can have besides its input.
//!
//! The URL and the head of a request limit a call at the ingress. Lists and indexes repeat these texts, so calls from
//! elsewhere have the same limits.

/// A URL has less than this.
const KEY_BYTES_MAX: usize = 64 << 10;
/// The head of a request over HTTP/1.1 has at most this.
const HEADERS_BYTES_MAX: usize = 408 << 10;

/// A part of a call exceeds its limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too long: {bytes} bytes in {part}, the limit is {max}")]
pub struct TooLong {
    part: &'static str,
    bytes: usize,
    max: usize,
}

/// Checks the key of an object, a workflow, a state entry or a promise.
///
/// # Errors
/// It is too long.
pub fn check_key(key: impl AsRef<[u8]>) -> Result<(), TooLong> {
    check("the key", key.as_ref().len(), KEY_BYTES_MAX)
}

/// Checks the headers of a call, of which the idempotency key is one.
///
/// # Errors
/// Together, they are too long.
pub fn check_headers<'a>(
    idempotency_key: Option<&str>,
    headers: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<(), TooLong> {
    let bytes: usize = headers.into_iter().map(|(name, value)| name.len() + value.len()).sum();
    check("the headers and the idempotency key", bytes + idempotency_key.map_or(0, str::len), HEADERS_BYTES_MAX)
}

fn check(part: &'static str, bytes: usize, max: usize) -> Result<(), TooLong> {
    if bytes <= max { Ok(()) } else { Err(TooLong { part, bytes, max }) }
}
