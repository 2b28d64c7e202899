//! Opens the connection to one peer and reopens it after a failure. Start at [`keep_connected`].

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use abide_clock::{now, sleep, timeout};
use abide_pacing::Backoff;
use abide_types::{Generation, NodeId};
use tokio::io::AsyncWriteExt;

use crate::connection::{Connection, Ended};
use crate::dialer::Stream;
use crate::frame::{Hello, Kind, PREFACE};
use crate::inbound::{frame, read_frame};
use crate::link::Link;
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
    #[error("handshake: {0}")]
    Handshake(io::Error),
    #[error("rejected: {0}")]
    Rejected(String),
    #[error("{address} belongs to {actual}, not {expected}")]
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
    let problem: Arc<str> = error.to_string().into();
    shared.update(link, |state| {
        if state.problem.as_ref() != Some(&problem) {
            tracing::info!(node = %link.node, %problem, "cannot connect to peer");
        }
        state.refused = refused;
        state.problem = Some(problem);
    });
}

async fn dial(shared: &Shared, link: &Link) -> Result<(Box<dyn Stream>, Generation), DialError> {
    let address = &link.peer.address;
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

async fn send_handshake(shared: &Shared, link: &Link, stream: &mut Box<dyn Stream>) -> Result<Generation, DialError> {
    let asked = now();
    let mut start = PREFACE.to_vec();
    start.extend_from_slice(&frame(Kind::Hello, &shared.hello().encode()));
    stream.write_all(&start).await.map_err(DialError::Handshake)?;
    let (kind, payload) = read_frame(stream).await.map_err(DialError::Handshake)?;
    if kind == Kind::Error {
        let reason = String::from_utf8_lossy(&payload).into_owned();
        return Err(DialError::Rejected(reason));
    }
    let hello = match Hello::decode(&payload) {
        Some(hello) if kind == Kind::Hello => hello,
        _ => return Err(DialError::Handshake(io::ErrorKind::InvalidData.into())),
    };
    if hello.fingerprint != shared.identity.fingerprint {
        return Err(DialError::WrongCluster);
    }
    if hello.node != link.node {
        return Err(DialError::WrongNode {
            address: link.peer.address.clone(),
            expected: link.node,
            actual: hello.node,
        });
    }
    if hello.generation < link.known.generation() {
        return Err(DialError::Stale { expected: link.known.generation(), actual: hello.generation });
    }
    link.clock.lock().record(asked, &payload[Hello::LENGTH..]);
    Ok(hello.generation)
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
