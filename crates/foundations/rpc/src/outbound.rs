//! Opens the connection to one peer and reopens it after a failure. Start at [`keep_connected`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use abide_clock::{now, sleep, timeout};
use abide_pacing::Backoff;
use abide_tls::is_tls_error;
use abide_types::{Generation, NodeId};
use tokio::io::AsyncWriteExt;

use crate::connection::{Connection, Ended};
use crate::dialer::Stream;
use crate::frame::{Hello, Kind, PREFACE};
use crate::inbound::{frame, read_frame};
use crate::link::Link;
use crate::proto::cluster::link_failure::Answer;
use crate::shared::Shared;

/// The pause between two attempts to connect to a departed peer. They only keep its reported state up to date, because
/// the return of the peer ends the pause.
const REDIAL_DEPARTED: Duration = Duration::from_secs(30);

/// Why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("connecting to {address} timed out after {deadline:?}")]
    TimedOut { address: String, deadline: Duration },
    #[error("the handshake with {address} failed: {source}")]
    Handshake { address: String, source: io::Error },
    #[error("rejected: {0}")]
    Rejected(String),
    #[error("the `advertised-address` {address} leads to {actual}, not {expected}")]
    WrongNode { address: String, expected: NodeId, actual: NodeId },
    #[error("expected generation {expected} or later, found {actual}")]
    Stale { expected: Generation, actual: Generation },
    #[error("the node belongs to another cluster")]
    WrongCluster,
}

impl DialError {
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Connect { source, .. }
            if source.kind() == io::ErrorKind::ConnectionRefused)
    }

    fn answer(&self) -> Answer {
        use io::ErrorKind::{ConnectionReset, UnexpectedEof};
        match self {
            Self::Connect { source, .. } | Self::Handshake { source, .. } if is_tls_error(source) => Answer::TlsError,
            // The connection was open, and ended during the TLS handshake.
            Self::Connect { source, .. } if matches!(source.kind(), ConnectionReset | UnexpectedEof) => {
                Answer::Declined
            }
            Self::Connect { .. } | Self::TimedOut { .. } => Answer::None,
            Self::WrongNode { .. } => Answer::OtherNode,
            Self::Handshake { .. } | Self::Rejected(_) | Self::Stale { .. } | Self::WrongCluster => Answer::Declined,
        }
    }
}

/// Connects and reconnects until the link is stopped.
pub(crate) async fn keep_connected(shared: Arc<Shared>, link: Arc<Link>) {
    let mut backoff = Backoff::new(shared.options.redial_min, shared.options.redial_max);
    while !link.is_stopped() {
        let dialled = tokio::select! {
            biased;
            () = link.stop.cancelled() => break,
            dialled = dial(&shared, &link) => dialled,
        };
        let lasted = match dialled {
            Ok((stream, generation)) => run_connection(&shared, &link, stream, generation).await,
            Err(error) => {
                note_failure(&shared, &link, &error);
                Duration::ZERO
            }
        };
        // Reconnect immediately after a failure, except if the connection was short-lived.
        if shared.options.redial_max < lasted {
            backoff.reset();
            continue;
        }
        let wait = if link.has_departed() { REDIAL_DEPARTED } else { backoff.next_pause() };
        tokio::select! {
            () = link.stop.cancelled() => break,
            () = link.kick.notified() => {}
            () = sleep(wait) => {}
        }
    }
    link.outbox.close();
}

fn note_failure(shared: &Shared, link: &Link, error: &DialError) {
    let refused = error.is_refusal();
    let answer = error.answer();
    let problem: Arc<str> = error.to_string().into();
    shared.update(link, |state| {
        if state.problem.as_ref() != Some(&problem) {
            match answer {
                // Each restart of a peer causes these.
                Answer::None | Answer::Declined => {
                    tracing::info!(node = %link.node, %problem, "cannot connect to peer")
                }
                Answer::TlsError | Answer::OtherNode => {
                    tracing::warn!(node = %link.node, %problem, "cannot connect to peer");
                }
            }
        }
        state.refused = refused;
        state.answer = answer;
        state.problem = Some(problem);
    });
}

async fn dial(shared: &Shared, link: &Link) -> Result<(Box<dyn Stream>, Generation), DialError> {
    let address = &link.peer.address;
    // A node keeps one connection from each peer, so a second one to the same address would close the first.
    if let Some(actual) = connected_at(shared, address) {
        return Err(DialError::WrongNode { address: address.clone(), expected: link.node, actual });
    }
    let timed_out = |deadline| DialError::TimedOut { address: address.clone(), deadline };
    let options = &shared.options;
    let mut stream = timeout(options.connect_timeout, options.dialer.dial(address))
        .await
        .map_err(|_| timed_out(options.connect_timeout))?
        .map_err(|source| DialError::Connect { address: address.clone(), source })?;
    let generation = timeout(options.handshake_timeout, send_handshake(shared, link, &mut stream))
        .await
        .map_err(|_| timed_out(options.handshake_timeout))??;
    Ok((stream, generation))
}

/// The peer that has answered at `address`, while that connection is open.
fn connected_at(shared: &Shared, address: &str) -> Option<NodeId> {
    let links = shared.links.read();
    links.values().find(|link| link.peer.address == address && link.outbox.is_open()).map(|link| link.node)
}

async fn send_handshake(shared: &Shared, link: &Link, stream: &mut Box<dyn Stream>) -> Result<Generation, DialError> {
    let address = &link.peer.address;
    let failed = |source| DialError::Handshake { address: address.clone(), source };
    let wrong_node = |actual| DialError::WrongNode { address: address.clone(), expected: link.node, actual };
    let asked = now();
    let mut start = PREFACE.to_vec();
    start.extend_from_slice(&frame(Kind::Hello, &shared.hello().encode()));
    stream.write_all(&start).await.map_err(failed)?;
    let (kind, payload) = read_frame(stream).await.map_err(name_early_end).map_err(failed)?;
    if kind == Kind::Error {
        let reason = String::from_utf8_lossy(&payload).replace(char::is_control, " ");
        // A rejection consists of this text only. It means that this node has connected to itself.
        let own = shared.identity.node;
        let is_own = reason == format!("{own} is this node's own ID");
        return Err(if is_own { wrong_node(own) } else { DialError::Rejected(reason) });
    }
    let hello = match Hello::decode(&payload) {
        Some(hello) if kind == Kind::Hello => hello,
        _ => return Err(failed(io::ErrorKind::InvalidData.into())),
    };
    if hello.fingerprint != shared.identity.fingerprint {
        return Err(DialError::WrongCluster);
    }
    if hello.node != link.node {
        return Err(wrong_node(hello.node));
    }
    if hello.generation < link.known.generation() {
        return Err(DialError::Stale { expected: link.known.generation(), actual: hello.generation });
    }
    link.clock.lock().record(asked, &payload[Hello::LENGTH..]);
    Ok(hello.generation)
}

/// Replaces the texts of libraries for a closed connection, which mean nothing to an operator.
fn name_early_end(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::UnexpectedEof => io::Error::new(kind, "the connection was closed without an answer"),
        _ => error,
    }
}

/// Serves the connection until it ends. Returns its duration.
async fn run_connection(
    shared: &Shared,
    link: &Arc<Link>,
    stream: Box<dyn Stream>,
    generation: Generation,
) -> Duration {
    let since = now();
    link.connected_generation.store(generation.0, Ordering::Release);
    link.known.heard.now();
    link.outbox.open();
    shared.monitor(&link.outbox, true);
    shared.update(link, |state| {
        state.generation = generation;
        state.connected = true;
        state.refused = false;
        state.problem = None;
        state.answer = Answer::None;
    });
    tracing::info!(node = %link.node, %generation, "peer connected");
    let connection = Connection { stream, outbox: Arc::clone(&link.outbox), heard: Arc::clone(&link.known.heard) };
    let ended = tokio::select! {
        biased;
        () = link.stop.cancelled() => Ended::Here,
        ended = connection.run(|header, payload| link.on_frame(header, payload)) => ended,
    };
    link.outbox.close();
    shared.update(link, |state| {
        state.connected = false;
        state.problem = Some(ended.to_string().into());
    });
    tracing::info!(node = %link.node, %generation, reason = %ended, "peer disconnected");
    now() - since
}
