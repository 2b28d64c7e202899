//! The tunnels that this node has accepted. Start at [`Holder::accept`].
//!
//! `tunnel` has the handshake and the life of one tunnel, `pool` the slots of one name, and `peers` the requests of
//! other nodes for them.

pub(crate) mod peers;
pub(crate) mod pool;
pub(crate) mod sender;
mod tunnel;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use abide_orphans::{Chunk, Order, Origin, Wanted};
use abide_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::pool::Pool;
pub use self::pool::{Claimant, Handlers, Headers};
pub use self::tunnel::Tunnel;
use crate::report::NameReport;
use crate::signature::Signer;

/// The discoveries that the runners of one token answer at once. Each can take megabytes.
const CHECKS_MAX: usize = 4;

/// Accepts tunnels, and grants their slots to the leaders of all nodes.
pub struct Holder {
    node: NodeId,
    /// The most tunnels of this node. One token may have half of them.
    tunnels_max: usize,
    signer: OnceLock<Arc<Signer>>,
    draining: CancellationToken,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    pools: BTreeMap<String, Arc<Pool>>,
    /// The handlers of each registered name.
    registered: BTreeMap<String, Arc<Handlers>>,
    headers: BTreeMap<String, Headers>,
    /// The tunnels of each token share one value, so its references count them.
    tokens: BTreeMap<String, Weak<TokenShare>>,
}

/// What the tunnels of one token share.
struct TokenShare {
    checks: Semaphore,
}

impl Holder {
    /// Creates a holder that refuses tunnels until it is [enabled](Self::enable).
    pub fn new(node: NodeId, tunnels_max: usize) -> Arc<Self> {
        let (signer, draining, state) = Default::default();
        Arc::new(Self { node, tunnels_max, signer, draining, state })
    }

    /// Begins to accept tunnels. Only the first call has an effect.
    pub fn enable(&self, signer: impl FnOnce() -> Signer) {
        self.signer.get_or_init(|| Arc::new(signer()));
    }

    /// The key with which runners check signatures. `None` until the holder is enabled.
    pub fn public_key(&self) -> Option<&str> {
        self.signer.get().map(|signer| signer.public_key())
    }

    /// Refuses further tunnels, and asks the runners to connect to another node. Each tunnel ends with its last attempt.
    pub fn drain(&self) {
        self.draining.cancel();
    }

    /// The wanted attempts that runners have named, each with the name of its runner.
    pub fn named(&self, wanted: Wanted) -> Vec<(String, Origin)> {
        let state = self.state.lock();
        let mut named = Vec::new();
        for (name, pool) in &state.pools {
            named.extend(pool.named(wanted).into_iter().map(|origin| (name.clone(), origin)));
        }
        named
    }

    /// Passes an order to the runner of `name` that has named its attempt. `None` if no such runner answers.
    pub async fn pass(&self, name: &str, order: &Order) -> Option<Chunk> {
        let sender = self.pool(name).sender_for(&Origin::parse(&order.origin)?)?;
        sender.pass(order).await
    }

    /// Replaces the registered names. A runner that lacks one of the handlers of its name gets no attempts.
    pub(crate) fn set_registered(
        &self,
        registered: BTreeMap<String, Arc<Handlers>>,
        headers: BTreeMap<String, Headers>,
    ) {
        let mut state = self.state.lock();
        state.headers = headers;
        state.registered = registered;
        for (name, pool) in &state.pools {
            pool.expect(state.registered.get(name).cloned().unwrap_or_default());
        }
    }

    fn headers_of(&self, name: &str) -> Headers {
        self.state.lock().headers.get(name).cloned().unwrap_or_default()
    }

    pub(crate) fn is_registered(&self, name: &str) -> bool {
        self.state.lock().registered.contains_key(name)
    }

    pub(crate) fn pool(&self, name: &str) -> Arc<Pool> {
        let State { pools, registered, .. } = &mut *self.state.lock();
        if let Some(pool) = pools.get(name) {
            return Arc::clone(pool);
        }
        // A token can allow any number of names.
        pools.retain(|name, pool| Arc::strong_count(pool) > 1 || registered.contains_key(name));
        let pool = Arc::new(Pool::new(registered.get(name).cloned().unwrap_or_default()));
        pools.insert(name.to_owned(), Arc::clone(&pool));
        pool
    }

    /// Describes the runners of one name, or of all.
    pub(crate) fn report(&self, only: Option<&str>) -> BTreeMap<String, NameReport> {
        let state = self.state.lock();
        let registered = state.registered.keys().map(|name| (name, NameReport::default()));
        let connected = state.pools.iter().map(|(name, pool)| (name, pool.report()));
        let connected =
            connected.filter(|(name, report)| !report.tunnels.is_empty() || state.registered.contains_key(*name));
        let wanted = registered.chain(connected).filter(|(name, _)| only.is_none_or(|only| only == *name));
        wanted.map(|(name, report)| (name.clone(), report)).collect()
    }

    /// Counts a further tunnel of a token, or says which limit is reached.
    fn count_tunnel(&self, token: &str) -> Result<Arc<TokenShare>, String> {
        let tokens = &mut self.state.lock().tokens;
        tokens.retain(|_, share| share.strong_count() > 0);
        let all_max = self.tunnels_max;
        let token_max = self.tunnels_max.div_ceil(2);
        if all_max <= tokens.values().map(Weak::strong_count).sum() {
            return Err(format!("the node has reached its limit of {all_max} tunnels"));
        }
        let known = tokens.entry(token.to_owned()).or_default();
        if token_max <= known.strong_count() {
            return Err(format!("the token '{token}' has reached its limit of {token_max} tunnels to this node"));
        }
        let share = known.upgrade().unwrap_or_else(|| Arc::new(TokenShare { checks: Semaphore::new(CHECKS_MAX) }));
        *known = Arc::downgrade(&share);
        Ok(share)
    }
}
