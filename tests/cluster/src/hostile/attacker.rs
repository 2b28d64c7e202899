//! One hostile client with its random choices. Start at [`Attacker`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::targets::{Connection, PORTS, Port, Targets};

/// How long a client waits for a response that it is interested in.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of a response that are read.
const RESPONSE_BYTES_MAX: u64 = 4 << 20;

/// What happened to an attack, for the summary.
pub(super) type Outcome = io::Result<String>;

/// One hostile client.
pub(super) struct Attacker {
    pub(super) targets: Arc<Targets>,
    pub(super) random: StdRng,
    /// How long slow clients keep their connections.
    pub(super) patience: Duration,
}

impl Attacker {
    pub(super) fn new(targets: Arc<Targets>, seed: u64, patience: Duration) -> Self {
        Self { targets, random: StdRng::seed_from_u64(seed), patience }
    }

    /// A number up to `max`. Small numbers are as likely as large ones, so that most attacks are cheap.
    pub(super) fn size(&mut self, max: usize) -> usize {
        let exponent = self.random.random_range(0.0..(max as f64).ln());
        exponent.exp() as usize
    }

    pub(super) fn choose<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.random.random_range(0..of.len())]
    }

    pub(super) fn port(&mut self) -> Port {
        self.choose(&PORTS)
    }

    pub(super) fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.random.fill_bytes(&mut bytes);
        bytes
    }

    /// Changes, removes, repeats or truncates a few bytes.
    pub(super) fn mutate(&mut self, bytes: &mut Vec<u8>) {
        for _ in 0..self.random.random_range(1..6) {
            if bytes.is_empty() {
                return;
            }
            let at = self.random.random_range(0..bytes.len());
            match self.random.random_range(0..6) {
                0 => bytes[at] = self.random.random(),
                1 => bytes[at] ^= 1 << self.random.random_range(0..8),
                2 => bytes[at] = 0xff,
                3 => drop(bytes.remove(at)),
                4 => bytes.truncate(at),
                _ => {
                    let end = (at + 16).min(bytes.len());
                    let repeated = bytes[at..end].to_vec();
                    bytes.splice(at..at, repeated);
                }
            }
        }
    }

    pub(super) async fn connect(&mut self, port: Port) -> io::Result<Connection> {
        self.targets.connect(port, &mut self.random).await
    }

    /// Sends bytes to a port and returns a summary of the response.
    pub(super) async fn send(&mut self, port: Port, bytes: &[u8]) -> Outcome {
        let mut connection = self.connect(port).await?;
        let sent = connection.stream.write_all(bytes).await;
        let response = read(&mut connection.stream, RESPONSE_TIMEOUT).await;
        // A server that rejects a request may close the connection before it has read everything.
        match sent {
            Err(error) if response.is_empty() => Err(error),
            _ => Ok(summary(&response)),
        }
    }
}

/// Reads until the connection ends, the time is over, or there is too much.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin), limit: Duration) -> Vec<u8> {
    let mut response = Vec::new();
    let mut stream = stream.take(RESPONSE_BYTES_MAX);
    // What arrived before an error or the timeout is the response.
    let _ = timeout(limit, stream.read_to_end(&mut response)).await;
    response
}

/// The status of an HTTP response, or how else the server reacted.
pub(super) fn summary(response: &[u8]) -> String {
    match response.strip_prefix(b"HTTP/1.1 ") {
        Some(rest) => String::from_utf8_lossy(&rest[..rest.len().min(3)]).into_owned(),
        None if response.is_empty() => "no response".to_owned(),
        None => super::http2::summary(response).unwrap_or_else(|| "other bytes".to_owned()),
    }
}
