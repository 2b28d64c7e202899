//! Serves the port at which runners open their tunnels. Start at [`DialInPort::serve`].

use std::sync::Arc;
use std::time::Duration;

use abide_access::AccessControl;
use abide_dial_in::Holder;
use abide_listener::{Closing, Connection, ConnectionLimit, Limits, TcpPort};
use abide_tls::{Stream, Tls};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The connections whose peers have not identified themselves yet. A further one replaces one of them.
const HANDSHAKES_MAX: usize = 64;
const TLS_TIMEOUT: Duration = Duration::from_secs(5);

/// The services behind the port.
pub(crate) struct DialInPort {
    pub(crate) holder: Arc<Holder>,
    pub(crate) access: Arc<AccessControl>,
    /// With certificates, the port requires TLS in any mode. A runner without TLS sends nothing first, so the port could
    /// not tell the two apart.
    pub(crate) tls: Option<Arc<Tls>>,
    /// How long the attempts on the tunnels have to finish when the node stops.
    pub(crate) drain_timeout: Duration,
}

impl DialInPort {
    /// Accepts tunnels until `stop`. Then closes the port, so that runners reach other nodes, and drains the tunnels.
    pub(crate) async fn serve(self, listener: TcpPort, stop: CancellationToken) {
        let limits =
            Limits { connections: ConnectionLimit::new(HANDSHAKES_MAX), replace_busy: true, ..Limits::default() };
        let port = Arc::new(self);
        let tunnels = TaskTracker::new();
        abide_listener::serve(listener, limits, Closing::Abrupt, stop, |connection| {
            let port = Arc::clone(&port);
            let tunnels = tunnels.clone();
            let slot = connection.slot();
            async move { slot.run(port.admit(connection, &tunnels)).await }
        })
        .await;
        port.holder.drain();
        tunnels.close();
        if timeout(port.drain_timeout, tunnels.wait()).await.is_err() {
            tracing::info!(tunnels = tunnels.len(), "aborting the attempts of runners after the drain timeout");
        }
    }

    async fn admit(&self, connection: Connection<TcpStream>, tunnels: &TaskTracker) {
        let slot = connection.slot();
        let from = slot.client().address;
        let admitted = async {
            let secured = timeout(TLS_TIMEOUT, connection.secure(self.tls.as_deref())).await;
            let stream =
                secured.map_err(|_| "the peer has not started TLS".to_owned())?.map_err(|error| error.to_string())?;
            if self.tls.is_some() && matches!(stream, Stream::Plain(_)) {
                return Err("the peer does not use TLS".to_owned());
            }
            self.holder.accept(Box::new(stream), from, &self.access).await
        };
        match admitted.await {
            Ok(tunnel) => {
                slot.mark_as_peer();
                tunnels.spawn(tunnel.serve());
            }
            // Health checks of load balancers end here too. The audit log has the peers that have sent a token.
            Err(reason) => tracing::debug!(?from, reason, "rejected a connection on the port for runners"),
        }
    }
}
