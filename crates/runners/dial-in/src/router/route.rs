//! Follows the runners of one name at all holders, and gets slots from them. Start at [`Route::reserve`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{random, sleep};
use abide_pacing::{Backoff, Demand};
use abide_types::NodeId;
use futures::StreamExt as _;
use futures::future::{FutureExt as _, join_all};
use futures::stream::FuturesUnordered;
use http::HeaderValue;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::peer::{LINE_BYTES_MAX, Peer, Peers, request};
use super::slot::{Promise, Slot, Way};
use crate::holder::pool::{Claimant, Pool, Presence};
use crate::http2::Lines;
use crate::requests::Requests;
use crate::wire::{self, verbs};

/// The pauses before an unreachable node is asked again.
const RETRY_AFTER: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The pause after a claim has failed with its connection. The holder leaves the view meanwhile.
const CLAIM_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Another node, or `None` for this one.
type HolderId = Option<NodeId>;

/// The runners of one name.
pub struct Route {
    name: HeaderValue,
    view: watch::Receiver<View>,
    demand: Demand,
    _follow: AbortOnDropHandle<()>,
}

/// What the reachable holders have reported.
#[derive(Default)]
struct View {
    holders: BTreeMap<HolderId, (Way, Presence)>,
    /// For each runner with ample room, one of its holders. This node is preferred, because that saves a hop.
    ample: Vec<HolderId>,
}

impl Route {
    pub(super) fn start(name: &str, pool: Arc<Pool>, peers: watch::Receiver<Peers>) -> Self {
        let (views, view) = watch::channel(View::default());
        let name = HeaderValue::from_str(name).expect("a name is visible ASCII");
        let demand = Demand::default();
        let follower = Follower { name: name.clone(), views, demand: demand.clone() };
        let follow = tokio::spawn(async move {
            tokio::select! {
                biased;
                never = follower.follow_own(pool) => match never {},
                () = follower.follow_peers(peers) => {}
            }
        });
        Self { name, view, demand, _follow: AbortOnDropHandle::new(follow) }
    }

    /// A slot of a random runner with ample room, if there is one.
    pub fn try_reserve(&self) -> Option<Slot> {
        let view = self.view.borrow();
        let holder = view.ample.get(random::bits().checked_rem(view.ample.len() as u64)? as usize)?;
        Some(self.slot(view.holders[holder].0.clone(), Promise::Ample))
    }

    /// Waits for a slot, however long no runner is connected. It claims one at each holder, takes the first, and
    /// withdraws the other claims. Holders prefer the claimant that has waited longest.
    pub async fn reserve(&self, claimant: Claimant) -> Slot {
        let began = abide_clock::now();
        let mut view = self.view.clone();
        let mut asked = Vec::new();
        let mut claims = FuturesUnordered::new();
        loop {
            for (holder, (way, presence)) in &view.borrow_and_update().holders {
                if presence.is_ready && !asked.contains(holder) {
                    let holder = *holder;
                    asked.push(holder);
                    let claimant = Claimant { waited: claimant.waited + (abide_clock::now() - began), ..claimant };
                    claims.push(claim(way.clone(), &self.name, claimant).map(move |granted| granted.ok_or(holder)));
                }
            }
            tokio::select! {
                biased;
                Some(granted) = claims.next() => match granted {
                    Ok((way, promise)) => return self.slot(way, promise),
                    Err(holder) => asked.retain(|other| *other != holder),
                },
                Ok(()) = view.changed() => {}
                // The node stops.
                else => std::future::pending().await,
            }
        }
    }

    /// Waits for a runner that answers control requests, and returns the newest one.
    pub(super) async fn control(&self) -> Slot {
        let mut view = self.view.clone();
        loop {
            let newest = view
                .borrow_and_update()
                .holders
                .values()
                .filter_map(|(way, report)| Some((report.fitness()?, way.clone())))
                .max_by_key(|(newest, _)| *newest);
            if let Some((_, way)) = newest {
                return self.slot(way, Promise::Control);
            }
            if view.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    fn slot(&self, way: Way, promise: Promise) -> Slot {
        Slot { name: self.name.clone(), way, promise, demand: self.demand.clone(), tunnel: None }
    }
}

async fn claim(way: Way, name: &HeaderValue, claimant: Claimant) -> Option<(Way, Promise)> {
    let mut asking = request(verbs::CLAIM, name);
    let headers = asking.headers_mut();
    headers.insert(wire::WAITED, HeaderValue::from(claimant.waited.as_micros() as u64));
    headers.insert(wire::HEAD_START, HeaderValue::from(claimant.head_start.as_micros() as u64));
    headers.insert(wire::PARTY, HeaderValue::from(claimant.party));
    let promise = match &way {
        Way::Here(pool) => Promise::Ticket(Arc::clone(pool).claim(claimant).await),
        Way::There(requests) => match requests.fetch(asking).await {
            Ok(granted) if granted.status().is_success() => Promise::Claim(granted.into_body()),
            _ => return sleep(CLAIM_AGAIN_AFTER).map(|()| None).await,
        },
    };
    Some((way, promise))
}

/// Keeps a [`View`] current.
struct Follower {
    name: HeaderValue,
    views: watch::Sender<View>,
    demand: Demand,
}

impl Follower {
    async fn follow_own(&self, pool: Arc<Pool>) -> Infallible {
        let mut changes = pool.presence.subscribe();
        loop {
            let presence = changes.borrow_and_update().clone();
            self.change(|holders| drop(holders.insert(None, (Way::Here(Arc::clone(&pool)), presence))));
            // The pool has the sender, so this cannot fail.
            let _ = changes.changed().await;
        }
    }

    async fn follow_peers(&self, mut peers: watch::Receiver<Peers>) {
        loop {
            let current = peers.borrow_and_update().clone();
            let following = join_all(current.iter().map(|(node, peer)| self.follow_peer(*node, peer)));
            tokio::select! {
                biased;
                changed = peers.changed() => if changed.is_err() { return },
                _ = following, if !current.is_empty() => {}
            }
            self.change(|holders| holders.retain(|holder, _| holder.is_none()));
        }
    }

    async fn follow_peer(&self, node: NodeId, peer: &Peer) -> Infallible {
        let mut pauses = RETRY_AFTER;
        loop {
            if let Some(requests) = peer.connection().await {
                tokio::select! {
                    biased;
                    // The holder stays in the view, so attempts use the retired connection until the next one is open.
                    () = requests.until_retired() => continue,
                    () = self.follow_connection(node, &requests, &mut pauses) => {}
                }
            }
            if self.views.borrow().holders.contains_key(&Some(node)) {
                self.change(|holders| drop(holders.remove(&Some(node))));
            }
            pauses.wait().await;
        }
    }

    /// Follows a holder until the connection fails.
    async fn follow_connection(&self, node: NodeId, requests: &Requests, pauses: &mut Backoff) {
        let Ok(response) = requests.fetch(request(verbs::FOLLOW, &self.name)).await else {
            return;
        };
        let mut lines = Lines::new(response.into_body(), LINE_BYTES_MAX);
        while let Some(presence) = lines.next().await {
            let way = Way::There(requests.clone());
            self.change(|holders| drop(holders.insert(Some(node), (way, presence))));
            pauses.reset();
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<HolderId, (Way, Presence)>)) {
        self.views.send_modify(|View { holders, ample }| {
            change(holders);
            // This node sorts first, and the last holder of a runner wins.
            let runners = holders
                .iter()
                .rev()
                .flat_map(|(holder, (_, report))| report.ample.iter().map(|runner| (*runner, *holder)));
            *ample = BTreeMap::from_iter(runners).into_values().collect();
            self.demand.set(holders.values().any(|(_, presence)| presence.is_needed));
        });
    }
}
