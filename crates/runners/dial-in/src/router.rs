//! Finds a runner for a request, at whichever node holds its tunnel. Start at [`Router::route`].
//!
//! Nothing about tunnels is stored. `route` follows the holders of one name over the connections in `peer`, so a holder
//! that dies is forgotten with its connection. `slot` sends the request.

mod peer;
mod route;
mod slot;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::timeout;
use abide_rpc::Dialer;
use abide_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::peer::{Peer, Peers};
pub use self::route::Route;
pub use self::slot::{Opened, Slot};
use crate::holder::{Handlers, Headers, Holder};
use crate::report::{Report, TunnelState};

/// How long a report waits for a node, and a control request for a runner that is just connecting.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The access of one node to the runners of the whole cluster.
pub struct Router {
    holder: Arc<Holder>,
    dialer: Arc<dyn Dialer>,
    fingerprint: u64,
    peers: watch::Sender<Peers>,
    routes: Mutex<BTreeMap<String, Arc<Route>>>,
}

impl std::fmt::Debug for Router {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Router")
    }
}

impl Router {
    /// Creates the router of the node with `holder`. It opens connections only when runners are needed.
    pub fn new(holder: Arc<Holder>, dialer: Arc<dyn Dialer>, fingerprint: u64) -> Arc<Self> {
        let (peers, routes) = Default::default();
        Arc::new(Self { holder, dialer, fingerprint, peers, routes })
    }

    /// The holder of this node.
    pub fn holder(&self) -> &Arc<Holder> {
        &self.holder
    }

    /// Replaces the other nodes. The connection to a node that has restarted or left is closed.
    pub fn set_peers(&self, nodes: impl IntoIterator<Item = (NodeId, abide_rpc::Peer)>) {
        self.peers.send_if_modified(|peers| {
            let peer = |(node, entry): (NodeId, abide_rpc::Peer)| match peers.get(&node) {
                Some(known) if known.entry == entry => (node, Arc::clone(known)),
                _ => (node, Arc::new(Peer::new(entry, Arc::clone(&self.dialer), self.fingerprint))),
            };
            let next: Peers = nodes.into_iter().map(peer).collect();
            let entries = |peers: &Peers| Vec::from_iter(peers.iter().map(|(node, peer)| (*node, peer.entry.clone())));
            entries(&std::mem::replace(peers, next)) != entries(peers)
        });
    }

    /// Replaces the registered names, each with the handlers and the additional headers of its deployment.
    pub fn set_registered(&self, registered: BTreeMap<String, Arc<Handlers>>, headers: BTreeMap<String, Headers>) {
        self.holder.set_registered(registered, headers);
        self.forget_unused();
    }

    /// The runners of a name.
    pub fn route(&self, name: &str) -> Arc<Route> {
        let mut routes = self.routes.lock();
        if let Some(route) = routes.get(name) {
            return Arc::clone(route);
        }
        let route = Arc::new(Route::start(name, self.holder.pool(name), self.peers.subscribe()));
        routes.insert(name.to_owned(), Arc::clone(&route));
        route
    }

    /// The newest runner of a name, for a request that executes no step and needs no slot.
    ///
    /// # Errors
    /// Why no runner can answer.
    pub async fn control(&self, name: &str) -> Result<Slot, String> {
        if let Ok(slot) = timeout(ANSWER_TIMEOUT, self.route(name).control()).await {
            return Ok(slot);
        }
        self.forget_unused();
        let tunnels = self.report(Some(name)).await.names.remove(name).unwrap_or_default().tunnels;
        let unusable = tunnels.into_iter().find_map(|tunnel| match tunnel.state {
            TunnelState::Unusable(reason) => {
                Some(format!("cannot use the runner '{}' of {name}: {reason}", tunnel.runner))
            }
            _ => None,
        });
        Err(unusable.unwrap_or_else(|| format!("no runner of {name} is connected")))
    }

    /// Asks all nodes for the runners of one name, or of all.
    pub async fn report(&self, name: Option<&str>) -> Report {
        let peers = self.peers.borrow().clone();
        let answers = peers.values().map(|peer| timeout(ANSWER_TIMEOUT, peer.report(name)));
        let mut report = Report::default();
        report.add(self.holder.report(name));
        for (node, answer) in peers.keys().zip(futures::future::join_all(answers).await) {
            match answer {
                Ok(Some(names)) => report.add(names),
                Ok(None) | Err(_) => report.silent.push(*node),
            }
        }
        report
    }

    fn forget_unused(&self) {
        self.routes.lock().retain(|name, route| Arc::strong_count(route) > 1 || self.holder.is_registered(name));
    }
}
