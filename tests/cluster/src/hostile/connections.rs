//! Attacks with connections that are silent, slow, too large, or no HTTP. Start at [`Attacker::send_noise`].

use std::io;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::attacker::{Attacker, Outcome, read, summary};
use super::targets::Port;

/// Connections that one attack opens at most.
const CONNECTIONS_MAX: usize = 1000;
const HEADER_BYTES_MAX: usize = 8 << 20;
const BODY_BYTES_MAX: usize = 128 << 20;
const REACTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Slow clients send or read one byte in this time.
const SLOW: Duration = Duration::from_secs(1);
/// The first record of a TLS handshake, which is longer than the rest that follows.
const TLS_START: &[u8] = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";

impl Attacker {
    /// Sends random bytes, or a request with random changes.
    pub(super) async fn send_noise(&mut self) -> Outcome {
        let length = self.size(256 << 10);
        let request = "POST /DrillCounter/noise/get HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 4\r\n\
            transfer-encoding: chunked\r\n\r\n4\r\nnull\r\n0\r\n\r\n";
        let mut bytes = match self.random.random_range(0..4) {
            0 => self.bytes(length),
            1 => vec![0; length],
            2 => request.repeat(length / request.len() + 1).into_bytes(),
            _ => request.as_bytes().to_vec(),
        };
        self.mutate(&mut bytes);
        let port = self.port();
        self.send(port, &bytes).await
    }

    /// Opens connections that send nothing, or begin a TLS handshake that they do not complete.
    pub(super) async fn occupy(&mut self) -> Outcome {
        let count = self.size(CONNECTIONS_MAX);
        let start = self.choose(&[b"".as_slice(), TLS_START, b"ABIDE", b"GET / HT", b"PRI * HTTP/2.0"]);
        let mut streams = Vec::new();
        for _ in 0..count {
            let mut stream = self.targets.connect_plain(&mut self.random).await?;
            // The server may have closed the connection to accept others.
            let _ = stream.write_all(start).await;
            streams.push(stream);
        }
        let until = Instant::now() + self.patience;
        let closed = join_all(streams.iter_mut().map(|stream| is_closed_before(stream, until))).await;
        let closed = closed.into_iter().filter(|closed| *closed).count();
        Ok(match closed {
            0 => "open".to_owned(),
            closed if closed == count => "closed".to_owned(),
            _ => "some closed".to_owned(),
        })
    }

    /// Completes one TLS handshake after the other, which costs the server more than the client.
    pub(super) async fn shake_hands(&mut self) -> Outcome {
        let port = self.port();
        let count = self.size(100);
        let mut completed = 0;
        for _ in 0..count {
            completed += usize::from(self.connect(port).await.is_ok());
        }
        match completed {
            0 => Err(io::ErrorKind::ConnectionRefused.into()),
            _ => Ok("completed".to_owned()),
        }
    }

    /// Sends a request, one byte a second.
    pub(super) async fn write_slowly(&mut self) -> Outcome {
        let token = &self.targets.tokens.caller;
        let request = format!(
            "POST /DrillOrders/process HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\n\
             content-type: application/json\r\ncontent-length: 100000\r\n\r\n\"slow"
        );
        let fast = self.random.random_range(0..=request.len());
        let port = self.port();
        let mut connection = self.connect(port).await?;
        connection.stream.write_all(&request.as_bytes()[..fast]).await?;
        let until = Instant::now() + self.patience;
        for byte in request.as_bytes()[fast..].iter().chain(b"x".iter().cycle()) {
            if until < Instant::now() {
                return Ok("still reads".to_owned());
            }
            sleep(SLOW).await;
            connection.stream.write_all(&[*byte]).await?;
        }
        Ok(String::new())
    }

    /// Asks for large or endless responses and reads one byte a second.
    pub(super) async fn read_slowly(&mut self) -> Outcome {
        let token = &self.targets.tokens.viewer;
        let head = format!("HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\n");
        let query = "{\"query\":\"select * from sys_journal a cross join sys_invocation b\"}";
        let events = "/api/v1/watch?id=inv_1aVxz5VnrTfW74EXtlccSr4S3ip54ZhTIY";
        let requests = [
            format!(
                "POST /query {head}content-type: application/json\r\naccept: application/json\r\n\
                 content-length: {}\r\n\r\n{query}",
                query.len()
            ),
            format!("GET {events} {head}\r\n"),
            format!("GET /openapi {head}\r\n").repeat(300),
            format!("GET /metrics {head}\r\n").repeat(300),
        ];
        let request = &requests[self.random.random_range(0..requests.len())];
        let mut connection = self.connect(Port::Admin).await?;
        connection.stream.write_all(request.as_bytes()).await?;
        let until = Instant::now() + self.patience;
        while Instant::now() < until {
            if connection.stream.read_u8().await.is_err() {
                return Ok("closed".to_owned());
            }
            sleep(SLOW).await;
        }
        Ok("still sends".to_owned())
    }

    /// Sends headers without an end.
    pub(super) async fn send_huge_headers(&mut self) -> Outcome {
        let length = self.size(HEADER_BYTES_MAX);
        let mut request = b"GET /restate/health HTTP/1.1\r\nhost: 127.0.0.1\r\n".to_vec();
        match self.random.random_range(0..3) {
            0 => request.extend(format!("x: {}\r\n", "x".repeat(length)).bytes()),
            1 => request.extend("x: x\r\n".repeat(length / 6 + 1).bytes()),
            _ => request = [b"GET /", vec![b'x'; length].as_slice(), b" HTTP/1.1\r\n"].concat(),
        }
        let port = self.port();
        self.send(port, &request).await
    }

    /// Sends a body beyond the limit, or announces one.
    pub(super) async fn send_huge_body(&mut self) -> Outcome {
        let (port, path, token) = self.choose(&[
            (Port::Ingress, "/DrillOrders/process", true),
            (Port::Ingress, "/DrillOrders/process", false),
            (Port::Admin, "/query", true),
            (Port::Admin, "/deployments", false),
        ]);
        let tokens = &self.targets.tokens;
        let token = match (port, token) {
            (_, false) => "abide_unknown",
            (Port::Ingress, true) => &tokens.caller,
            (_, true) => &tokens.viewer,
        };
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\n\
             content-type: application/json\r\n"
        );
        let length = self.size(BODY_BYTES_MAX);
        let claimed = self.choose(&[length as u64, u64::MAX, i64::MAX as u64, 1 << 32]);
        let (framing, part) = if self.random.random_bool(0.5) {
            (format!("content-length: {claimed}\r\n\r\n"), vec![b'['; 1 << 16])
        } else {
            let part = [b"10000\r\n", vec![b'['; 1 << 16].as_slice(), b"\r\n"].concat();
            ("transfer-encoding: chunked\r\n\r\n".to_owned(), part)
        };
        let mut connection = self.connect(port).await?;
        connection.stream.write_all((head + &framing).as_bytes()).await?;
        let until = Instant::now() + self.patience;
        for _ in 0..length >> 16 {
            let sent = tokio::time::timeout_at(until, connection.stream.write_all(&part)).await;
            if !matches!(sent, Ok(Ok(()))) {
                break;
            }
        }
        Ok(summary(&read(&mut connection.stream, REACTION_TIMEOUT).await))
    }
}

async fn is_closed_before(stream: &mut TcpStream, until: Instant) -> bool {
    let mut response = Vec::new();
    tokio::time::timeout_at(until, stream.read_to_end(&mut response)).await.is_ok()
}
