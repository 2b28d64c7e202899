//! Serves the connections opened by other nodes. Start at [`serve`].

use std::io;
use std::sync::Arc;

use abide_clock::timeout;
use abide_types::NodeId;
use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::clocks::own_times;
use crate::connection::{Connection, Ended};
use crate::frame::{Header, Hello, Kind, PROTOCOL_VERSION};
use crate::handler::{NO_HANDLER, Reply};
use crate::node::{Inbound, Node};
use crate::options::MayBe;
use crate::outbox::{Outbox, Return};
use crate::shared::Shared;

/// Why a connection was rejected. This text is sent to the other node.
#[derive(Debug, thiserror::Error)]
enum RejectError {
    #[error("expected a hello")]
    NoHello,
    #[error("unsupported protocol version {theirs}; this node uses {PROTOCOL_VERSION}")]
    Version { theirs: u16 },
    #[error("the node belongs to another cluster: its fingerprint is {theirs:016x}")]
    Fingerprint { theirs: u64 },
    #[error("{0} is this node's own ID")]
    OwnId(NodeId),
    #[error("generation {theirs} of {node} is superseded by {known}")]
    Stale { node: NodeId, theirs: abide_types::Generation, known: abide_types::Generation },
    #[error("the certificate does not belong to {0}")]
    Certificate(NodeId),
    #[error("too many nodes")]
    TooMany,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error(transparent)]
    Rejected(#[from] RejectError),
    #[error(transparent)]
    Failed(#[from] io::Error),
}

/// Serves one connection until it ends.
pub(crate) async fn serve<S>(shared: &Arc<Shared>, mut stream: S, may_be: MayBe<'_>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let deadline = shared.options.handshake_timeout;
    let (node, hello) = match timeout(deadline, accept_handshake(shared, &mut stream, may_be)).await {
        Ok(Ok(greeted)) => greeted,
        Ok(Err(error)) => {
            tracing::info!(%error, "rejected a connection");
            return;
        }
        Err(_) => {
            tracing::info!("connection closed before the handshake");
            return;
        }
    };
    if let Some(link) = shared.links.read().get(&hello.node) {
        link.kick.notify_one();
    }
    let admitted = Admitted::new(&node, &hello, Outbox::new(shared.limits()));
    // The previous connection is closing. It ends as soon as its handlers return.
    let Ok(_turn) = timeout(deadline, node.turn.lock()).await else {
        tracing::warn!(node = %hello.node, "the previous connection did not close in time");
        return;
    };
    shared.monitor(&admitted.outbox, false);
    node.heard.now();
    let connection = Connection { stream, outbox: Arc::clone(&admitted.outbox), heard: Arc::clone(&node.heard) };
    let on_frame = |header, payload| on_frame(shared, hello.node, &admitted.outbox, header, payload);
    let ended = tokio::select! {
        biased;
        () = shared.stop.cancelled() => Ended::Here,
        ended = connection.serve(on_frame) => ended,
    };
    drop(admitted);
    shared.wake_watchers();
    match ended {
        Ended::ByPeer | Ended::Here => {
            tracing::debug!(node = %hello.node, reason = %ended, "inbound connection closed");
        }
        Ended::Failed(_) | Ended::TooLarge { .. } | Ended::Violation(_) => {
            tracing::info!(node = %hello.node, reason = %ended, "inbound connection closed");
        }
    }
}

/// Registers an inbound connection until it is dropped, even if a handler panics.
struct Admitted<'a> {
    node: &'a Node,
    outbox: Arc<Outbox>,
}

impl<'a> Admitted<'a> {
    /// Replaces and closes the node's previous connection.
    fn new(node: &'a Node, hello: &Hello, outbox: Arc<Outbox>) -> Self {
        outbox.open();
        let inbound = Inbound { generation: hello.generation, outbox: Arc::clone(&outbox) };
        let mut place = node.inbound.lock();
        // A connection of a later generation may have been registered since the handshake.
        if place.as_ref().is_some_and(|other| hello.generation < other.generation) {
            outbox.close();
        } else if let Some(before) = place.replace(inbound) {
            before.outbox.close();
        }
        drop(place);
        Self { node, outbox }
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        self.outbox.close();
        let mut place = self.node.inbound.lock();
        if place.as_ref().is_some_and(|inbound| Arc::ptr_eq(&inbound.outbox, &self.outbox)) {
            *place = None;
        }
    }
}

fn on_frame(
    shared: &Shared,
    from: NodeId,
    outbox: &Arc<Outbox>,
    header: Header,
    payload: Bytes,
) -> Result<(), &'static str> {
    match header.kind {
        Kind::Message => {
            if let Some(handler) = shared.handler(header.service) {
                handler.on_message(from, payload);
            }
        }
        Kind::Call => {
            let reply = Reply::new(Return::Remote { outbox: Arc::clone(outbox), correlation: header.correlation });
            match shared.handler(header.service) {
                Some(handler) => handler.on_call(from, payload, reply),
                None => reply.refuse(NO_HANDLER),
            }
        }
        Kind::Ping => outbox.answer(Kind::Pong, 0, header.correlation, own_times()),
        Kind::Pong => {}
        Kind::Reply | Kind::Error | Kind::Hello => {
            return Err("unexpected frame from the connecting node");
        }
    }
    Ok(())
}

async fn accept_handshake<S>(
    shared: &Shared,
    stream: &mut S,
    may_be: MayBe<'_>,
) -> Result<(Arc<Node>, Hello), HandshakeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (kind, payload) = read_frame(stream).await?;
    match validate_hello(shared, kind, &payload, may_be) {
        Ok(admitted) => {
            let hello = [&shared.hello().encode()[..], &own_times()].concat();
            let hello = frame(Kind::Hello, &hello);
            stream.write_all(&hello).await?;
            Ok(admitted)
        }
        Err(error) => {
            let reason = frame(Kind::Error, error.to_string().as_bytes());
            stream.write_all(&reason).await?;
            stream.shutdown().await?;
            Err(error.into())
        }
    }
}

fn validate_hello(
    shared: &Shared,
    kind: Kind,
    payload: &[u8],
    may_be: MayBe<'_>,
) -> Result<(Arc<Node>, Hello), RejectError> {
    if kind != Kind::Hello {
        return Err(RejectError::NoHello);
    }
    let hello = Hello::decode(payload).ok_or(RejectError::NoHello)?;
    if hello.version != PROTOCOL_VERSION {
        return Err(RejectError::Version { theirs: hello.version });
    }
    if hello.fingerprint != shared.identity.fingerprint {
        return Err(RejectError::Fingerprint { theirs: hello.fingerprint });
    }
    if hello.node == shared.identity.node {
        return Err(RejectError::OwnId(hello.node));
    }
    if !may_be(hello.node) {
        return Err(RejectError::Certificate(hello.node));
    }
    let node = shared.node(hello.node).ok_or(RejectError::TooMany)?;
    let known = node.connectable();
    if hello.generation < known {
        return Err(RejectError::Stale { node: hello.node, theirs: hello.generation, known });
    }
    Ok((node, hello))
}

/// Encodes a frame of the handshake.
pub(crate) fn frame(kind: Kind, payload: &[u8]) -> Vec<u8> {
    let payload = &payload[..payload.len().min(Hello::LENGTH_MAX)];
    let header =
        Header { length: u32::try_from(payload.len()).expect("truncated above"), kind, service: 0, correlation: 0 };
    let mut bytes = header.encode().to_vec();
    bytes.extend_from_slice(payload);
    bytes
}

/// Reads exactly one frame of the handshake. Rejects an excessive length before allocating memory
/// for it.
pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(Kind, Vec<u8>)> {
    let mut header = [0; Header::LENGTH];
    stream.read_exact(&mut header).await?;
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let header = Header::decode(&header).ok_or_else(|| invalid("unknown frame type"))?;
    let length = header.length as usize;
    if length > Hello::LENGTH_MAX {
        return Err(invalid("handshake frame too large"));
    }
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await?;
    Ok((header.kind, payload))
}
