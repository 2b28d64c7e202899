//! Reads an HTTP/1.1 response that announces its length. Start at [`Response::read`].

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _};

const HEADERS_MAX: usize = 32;
/// Enough for one read of most responses.
const BUFFER_BYTES: usize = 1000;

/// What a measurement needs of a response.
#[derive(Debug, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Whether it has the header `Retry-After`.
    pub can_retry: bool,
    /// Whether it is the last one of its connection.
    pub closes: bool,
    /// The whole body.
    pub body: Vec<u8>,
}

impl Response {
    /// Reads the response to the only request that is in flight on `stream`.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut received = Vec::with_capacity(BUFFER_BYTES);
        while stream.read_buf(&mut received).await? > 0 {
            if let Some(response) = Self::parse(&received)? {
                return Ok(response);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    /// Returns `None` if it is incomplete.
    fn parse(received: &[u8]) -> io::Result<Option<Self>> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let parsed = head.parse(received).map_err(io::Error::other)?;
        let (httparse::Status::Complete(head_bytes), Some(status)) = (parsed, head.code) else {
            return Ok(None);
        };
        let header = |name: &str| {
            let found = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
            str::from_utf8(found.value).ok()
        };
        let length = header("content-length").and_then(|length| length.parse().ok());
        let length = length.ok_or_else(|| io::Error::other("a response has no content-length"))?;
        Ok(received[head_bytes..].get(..length).map(|body| Self {
            status,
            can_retry: header("retry-after").is_some(),
            closes: header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")),
            body: body.to_vec(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REFUSAL: &[u8] = b"HTTP/1.1 503 Busy\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}";

    #[tokio::test]
    async fn a_response_can_arrive_in_parts_but_must_be_complete() {
        let expected = Response { status: 503, can_retry: true, closes: true, body: b"{}".to_vec() };
        for cut in 0..REFUSAL.len() {
            let (mut first, rest) = REFUSAL.split_at(cut);
            let whole = Response::read(&mut first.chain(rest)).await;
            assert_eq!(whole.expect("both parts"), expected);
            let error = Response::read(&mut first).await.expect_err("one part");
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    #[test]
    fn a_response_without_a_length_is_an_error() {
        let chunked = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";
        let error = Response::parse(chunked).expect_err("no length");
        assert_eq!(error.to_string(), "a response has no content-length");
    }
}
