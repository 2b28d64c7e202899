//! The HTTP/2 connection to the holder of another node. Start at [`Peer::connection`].
//!
//! It is separate from the connection of the log, which the attempts of a slow runner must not delay.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_clock::timeout;
use abide_rpc::Dialer;
use abide_types::NodeId;
use http::{HeaderValue, Request};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::holder::peers::PINGS;
use crate::http2::{self, Lines};
use crate::report::NameReport;
use crate::requests::Requests;
use crate::wire::{self, verbs};

/// The longest line that a holder sends. A report has a few hundred bytes for each tunnel.
pub(super) const LINE_BYTES_MAX: usize = 16 << 20;

pub(super) type Peers = BTreeMap<NodeId, Arc<Peer>>;

/// One generation of another node. Dropping it closes its connections.
pub(super) struct Peer {
    pub(super) entry: abide_rpc::Peer,
    dialer: Arc<dyn Dialer>,
    fingerprint: u64,
    connections: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    current: Option<Requests>,
    /// The tasks of the current connection, and of the retired ones. Each of those ends with its last stream.
    tasks: JoinSet<()>,
}

impl Peer {
    pub(super) fn new(entry: abide_rpc::Peer, dialer: Arc<dyn Dialer>, fingerprint: u64) -> Self {
        Self { entry, dialer, fingerprint, connections: Mutex::default() }
    }

    /// The connection for new work, which is opened if necessary. `None` if the node is unreachable.
    pub(super) async fn connection(&self) -> Option<Requests> {
        let Connections { current, tasks } = &mut *self.connections.lock().await;
        if current.as_ref().is_none_or(|requests| requests.has_ended() || requests.is_retired()) {
            while tasks.try_join_next().is_some() {}
            *current = timeout(PINGS.1, self.connect(tasks)).await.ok().flatten();
        }
        current.clone()
    }

    async fn connect(&self, tasks: &mut JoinSet<()>) -> Option<Requests> {
        let mut stream = self.dialer.dial(&self.entry.address).await.ok()?;
        stream.write_all(&abide_rpc::tunnels_preface(self.fingerprint)).await.ok()?;
        let (requests, mut connection) = http2::connect(stream).await.ok()?;
        let silent = http2::until_silent(connection.ping_pong(), PINGS.0, PINGS.1);
        tasks.spawn(async move {
            tokio::select! {
                biased;
                _ = http2::batched(connection) => {}
                () = silent => {}
            }
        });
        Some(Requests::new(requests))
    }

    pub(super) async fn report(&self, name: Option<&str>) -> Option<BTreeMap<String, NameReport>> {
        let name = HeaderValue::from_str(name.unwrap_or_default()).ok()?;
        let response = self.connection().await?.fetch(request(verbs::REPORT, &name)).await.ok()?;
        Lines::new(response.into_body(), LINE_BYTES_MAX).next().await
    }
}

/// A request for the holder itself.
pub(super) fn request(verb: &'static str, name: &HeaderValue) -> Request<()> {
    addressed(http2::get("/"), verb, name)
}

/// Tells a holder what to do with a request.
pub(super) fn addressed(mut request: Request<()>, verb: &'static str, name: &HeaderValue) -> Request<()> {
    request.headers_mut().insert(wire::VERB, HeaderValue::from_static(verb));
    request.headers_mut().insert(wire::NAME, name.clone());
    request
}
