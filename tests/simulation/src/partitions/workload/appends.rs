//! A load of calls that append to one list in each partition. Start at [`Appends::keep_busy`].
//!
//! - A call through a node that the scenario has left alone does not fail.
//! - In the end, each list has exactly the acknowledged items, at the positions that were returned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_partition_client::api::Outcome;
use abide_types::{PartitionId, PartitionKey, partition_of};
use bytes::Bytes;
use parking_lot::Mutex;

use super::api::Api;
use crate::control::hosts::HostId;
use crate::partitions::ledger::Ledger;
use crate::partitions::parts::Parts;
use crate::partitions::program::Token;
use crate::partitions::services::handlers::decode;
use crate::random::Random;

/// The pause before a call is repeated through another node.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// The longest pause between two calls of a partition, in milliseconds.
const PAUSE_MS_MAX: u64 = 4000;

/// The clients. Clones share them.
#[derive(Clone)]
pub(crate) struct Appends(Arc<Inner>);

struct Inner {
    api: Api,
    ledger: Ledger,
    /// The key of the list of each partition.
    keys: BTreeMap<PartitionId, u32>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The nodes to which a load balancer would send calls.
    entries: Vec<HostId>,
    is_paused: bool,
    /// When the unanswered calls began.
    running: BTreeMap<Token, Instant>,
    /// The items of each list by their positions.
    acknowledged: BTreeMap<PartitionId, BTreeMap<u32, Token>>,
    longest: Duration,
}

impl Appends {
    pub(crate) fn new(parts: &Parts) -> Self {
        let surroundings = &parts.surroundings;
        let settings = parts.settings();
        let key_in = |partition| {
            let of = |key: &u32| PartitionKey::of_key(&key.to_string());
            let key = (0..u32::MAX).find(|key| partition_of(of(key), settings.partitions) == partition);
            (partition, key.expect("each partition has keys"))
        };
        Self(Arc::new(Inner {
            api: Api {
                ingress: surroundings.ingress.clone(),
                schema: Arc::clone(&surroundings.schema),
                nodes: settings.nodes,
                random: Random::new(settings.seed, "appends"),
            },
            ledger: parts.ledger.clone(),
            keys: settings.partition_ids().map(key_in).collect(),
            state: Mutex::default(),
        }))
    }

    /// Selects the nodes through which calls enter from now on.
    pub(crate) fn enter_through(&self, hosts: impl IntoIterator<Item = HostId>) {
        self.0.state.lock().entries = hosts.into_iter().collect();
    }

    /// Pauses or continues [`Self::keep_busy`].
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.0.state.lock().is_paused = is_paused;
    }

    /// Whether all calls are answered.
    pub(crate) fn is_idle(&self) -> bool {
        self.0.state.lock().running.is_empty()
    }

    /// The number of acknowledged calls.
    pub(crate) fn count(&self) -> usize {
        let state = self.0.state.lock();
        state.acknowledged.values().map(BTreeMap::len).sum()
    }

    /// The longest wait of a client since the last time that this was asked. Includes calls that still run.
    pub(crate) fn take_longest(&self) -> Duration {
        let mut state = self.0.state.lock();
        let oldest = state.running.values().map(|begun| now() - *begun).max();
        std::mem::take(&mut state.longest).max(oldest.unwrap_or_default())
    }

    /// Calls a partition again and again, with pauses.
    pub(crate) async fn keep_busy(self, partition: PartitionId) {
        loop {
            sleep(self.0.api.random.millis(0..PAUSE_MS_MAX)).await;
            if !self.0.state.lock().is_paused {
                self.append(partition, None).await;
            }
        }
    }

    /// Calls random partitions through one node, each when the former one has answered.
    pub(crate) async fn hurry(self, host: HostId, calls: usize) {
        for _ in 0..calls {
            let partition = PartitionId(self.0.api.random.index(self.0.keys.len()) as u16);
            self.append(partition, Some(host)).await;
        }
    }

    /// Makes one call, through a random node unless `host` is set. Returns how long it took.
    pub(crate) async fn append(&self, partition: PartitionId, host: Option<HostId>) -> Duration {
        let token = self.0.ledger.next_token();
        let begun = now();
        self.0.state.lock().running.insert(token, begun);
        let position = decode(&self.call("List/append", partition, token, host).await);
        let mut state = self.0.state.lock();
        let took = now() - begun;
        state.running.remove(&token);
        state.longest = state.longest.max(took);
        let items = state.acknowledged.entry(partition).or_default();
        if let Some(other) = items.insert(position, token) {
            let violation = format!("calls {other} and {token} have both returned {position}");
            self.0.ledger.fail(violation);
        }
        took
    }

    /// Reads the list of a partition and checks it. No call may run.
    pub(crate) async fn check(self, partition: PartitionId) {
        let token = self.0.ledger.next_token();
        let items = self.call("List/items", partition, token, None).await;
        let items = items.chunks(size_of::<Token>()).map(decode);
        let found: BTreeMap<u32, Token> = (0..).zip(items).collect();
        let mut state = self.0.state.lock();
        let expected = state.acknowledged.entry(partition).or_default();
        if found != *expected {
            let violation = format!("partition {partition} has {found:?} instead of {expected:?}");
            self.0.ledger.fail(violation);
        }
    }

    async fn call(&self, path: &str, partition: PartitionId, token: Token, host: Option<HostId>) -> Bytes {
        let Inner { api, ledger, keys, state } = &*self.0;
        let invocation = api.invocation(path, Some(keys[&partition]), token);
        loop {
            let host = host.or_else(|| api.random.pick(&state.lock().entries).copied());
            let host = host.expect("some node is an entry");
            let invocation = invocation.clone();
            let call = api
                .ingress
                .run(host, |client| async move { client.call(invocation).await.map(|finished| finished.outcome) });
            match call.await {
                Some(Ok(Outcome::Value(value))) => return value,
                // The process has ended, or has not started.
                None => {}
                Some(Err(_)) if !state.lock().entries.contains(&host) => {}
                Some(failure) => {
                    ledger.fail(format!("a call of partition {partition} through host {host} has failed: {failure:?}"))
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
