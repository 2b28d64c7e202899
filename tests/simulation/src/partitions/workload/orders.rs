//! Awaited calls between partitions, of which a recovery may lose or repeat the last ones. Start at [`Orders::run`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_clock::sleep;
use abide_partition_client::api::{Operation, Outcome};
use abide_types::{InvocationId, Lsn, PartitionId, PartitionKey, partition_of};
use futures::future::join_all;
use parking_lot::Mutex;

use super::clients::Clients;
use crate::partitions::node::engine::Engine;
use crate::partitions::program::Token;
use crate::partitions::services::handlers::order_list;

const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(150);

/// An order whose result a client has received.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Acknowledged {
    token: Token,
    /// The partition of its list.
    pub(crate) partition: PartitionId,
    /// A copy of that partition has the order if it has applied this record.
    pub(crate) by: Lsn,
}

/// The clients that place orders. Clones share them.
#[derive(Clone)]
pub(crate) struct Orders {
    clients: Clients,
    engines: Vec<Engine>,
    partitions: u16,
    acknowledged: Arc<Mutex<Acknowledgements>>,
}

#[derive(Default)]
struct Acknowledgements {
    /// Orders with an earlier token are ignored.
    first: Token,
    orders: Vec<Acknowledged>,
}

impl Orders {
    pub(crate) fn new(clients: Clients, engines: Vec<Engine>, partitions: u16) -> Self {
        Self { clients, engines, partitions, acknowledged: Arc::default() }
    }

    /// Places orders until it is cancelled.
    pub(crate) async fn run(self) {
        join_all((0..CLIENTS).map(|_| self.run_client())).await;
    }

    async fn run_client(&self) {
        loop {
            self.place().await;
            sleep(PAUSE).await;
        }
    }

    async fn place(&self) {
        let tools = self.clients.tools();
        let token = tools.ledger.next_token();
        // These have a side effect, which the ledger would not allow to be repeated.
        if token.is_multiple_of(8) {
            return;
        }
        if let Outcome::Value(_) = tools.api.call(&tools.api.invocation("Programs/order", None, token)).await {
            let partition = partition_of(PartitionKey::of_key(&order_list(token).to_string()), self.partitions);
            let by = self.engines.iter().filter_map(|engine| engine.last_applied(partition)).max();
            let mut acknowledged = self.acknowledged.lock();
            if token >= acknowledged.first {
                acknowledged.orders.extend(by.map(|by| Acknowledged { token, partition, by }));
            }
        }
    }

    /// The orders that were acknowledged since the last call.
    pub(crate) fn take_acknowledged(&self) -> Vec<Acknowledged> {
        std::mem::take(&mut self.acknowledged.lock().orders)
    }

    /// Forgets the orders that have begun so far, also if they are acknowledged later.
    pub(crate) fn forget_begun(&self) {
        let first = self.clients.tools().ledger.next_token();
        *self.acknowledged.lock() = Acknowledgements { first, orders: Vec::new() };
    }

    /// Cancels an order that is said to wait in vain. Fails if it has received its result after all.
    pub(crate) async fn cancel(self, id: InvocationId) -> Result<(), String> {
        let api = &self.clients.tools().api;
        api.operate(id, Operation::Cancel).await;
        match api.attach(id).await {
            Some(Outcome::Value(_)) => Err(format!("the result that {id} awaited was not lost")),
            _ => Ok(()),
        }
    }

    /// Checks that no list has an order with the token `end` or a higher one.
    pub(crate) async fn check_below(self, end: Token) -> Result<(), String> {
        for list in BTreeSet::from_iter((0..Token::from(u8::MAX)).map(order_list)) {
            let items = self.clients.tools().items(list).await?;
            if let Some(token) = items.into_iter().find(|token| *token >= end) {
                return Err(format!("the cluster has the order {token} of another cluster"));
            }
        }
        Ok(())
    }

    /// Checks that the lists have all `orders`.
    pub(crate) async fn check(self, orders: Vec<Acknowledged>) -> Result<(), String> {
        let mut by_list: BTreeMap<u32, Vec<Acknowledged>> = BTreeMap::new();
        for order in orders {
            by_list.entry(order_list(order.token)).or_default().push(order);
        }
        for (list, orders) in by_list {
            let items = self.clients.tools().items(list).await?;
            if let Some(lost) = orders.iter().find(|order| !items.contains(&order.token)) {
                return Err(format!("the order {lost:?} is lost"));
            }
        }
        Ok(())
    }
}
