//! Finds orphans in the whole cluster, and passes orders to their forwarders. Start at [`Orphans::find`].

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, timeout};
use abide_dial_in::Holder;
use abide_orphans::{Chunk, Order, Origin, READ_WAIT, Verb, Wanted};
use abide_rpc::{Fabric, Handler, Reply, Service};
use abide_schema::Schema;
use abide_types::{Epoch, InvocationId, NodeId, PartitionId};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use prost::Message;
use tokio::sync::watch;

use super::forwarder::{Forwarder, Term};
use super::wire::{Call, Find, Found, FoundAttempt};

/// A node that has sent no heartbeat for this long is not waited for.
const SILENT_AFTER: Duration = Duration::from_millis(500);
/// How long a node waits for its own leader to learn of the next one.
const STEP_DOWN_WAIT: Duration = Duration::from_secs(1);
const FIND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a forwarder has for an order. An unreachable node fails sooner, with its connection.
const ORDER_TIMEOUT: Duration = READ_WAIT.saturating_mul(2);

/// An attempt whose tail a forwarder offers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Orphan {
    /// The attempt.
    pub origin: Origin,
    /// The node that has the tail, or the tunnel of `runner`.
    node: NodeId,
    pub(crate) runner: Option<String>,
}

/// The access of one node to the orphans of the cluster.
pub struct Orphans {
    fabric: Arc<Fabric>,
    local: Local,
}

/// Answers for this node and its runners.
#[derive(Clone)]
struct Local {
    forwarder: Arc<Forwarder>,
    holder: Arc<Holder>,
    schema: watch::Receiver<Arc<Schema>>,
}

impl Orphans {
    /// Begins to answer other nodes. The tails of this node get `memory_bytes`.
    pub(crate) fn start(
        fabric: Arc<Fabric>,
        holder: Arc<Holder>,
        schema: watch::Receiver<Arc<Schema>>,
        memory_bytes: usize,
    ) -> Arc<Self> {
        let local = Local { forwarder: Arc::new(Forwarder::new(memory_bytes)), holder, schema };
        fabric.register(Service::Orphans, Arc::new(local.clone()));
        Arc::new(Self { fabric, local })
    }

    /// Notes that a leader begins on this node.
    pub fn begin_term(&self, partition: PartitionId, epoch: Epoch) -> Term {
        Arc::clone(&self.local.forwarder).begin_term(partition, epoch)
    }

    /// Asks the live nodes for the attempts of leaders up to `epoch`. The newest come first, and a node before a runner.
    pub fn find(self: Arc<Self>, wanted: Wanted, epoch: Epoch) -> BoxFuture<'static, Vec<Orphan>> {
        let find = match wanted {
            Wanted::Partition(partition) => Find { partition: partition.0.into(), epoch: epoch.0, ..Find::default() },
            Wanted::Invocation(invocation) => Find { invocation: invocation.into(), ..Find::default() },
        };
        let call = Call { find: Some(find), ..Call::default() };
        let mut nodes: BTreeSet<NodeId> = self.fabric.peers().borrow().keys().copied().collect();
        nodes.insert(self.fabric.identity().node);
        Box::pin(async move {
            let mut found = join_all(nodes.into_iter().map(|node| self.find_at(node, &call))).await.concat();
            found.retain(|orphan| orphan.origin.assignment.epoch <= epoch);
            found.sort_by_key(|orphan| (Reverse(orphan.origin), orphan.runner.is_some()));
            found
        })
    }

    async fn find_at(&self, node: NodeId, call: &Call) -> Vec<Orphan> {
        let silent = async {
            while let Some(silent_at) =
                self.fabric.last_heard(node).map(|at| Instant::from_std(at) + SILENT_AFTER).filter(|at| now() < *at)
            {
                abide_clock::sleep_until(silent_at).await;
            }
        };
        let found: Option<Found> = tokio::select! {
            biased;
            found = self.call(node, call, FIND_TIMEOUT) => found,
            () = silent, if node != self.fabric.identity().node => None,
        };
        let parse =
            |found: FoundAttempt| Some(Orphan { origin: Origin::parse(&found.origin)?, node, runner: found.runner });
        found.unwrap_or_default().attempts.into_iter().filter_map(parse).collect()
    }

    /// Sends an order to the forwarder of an orphan. `None` if that does not answer.
    pub(crate) async fn order(&self, orphan: &Orphan, verb: Verb, offset: u64) -> Option<Chunk> {
        let order = Order { origin: orphan.origin.to_string(), verb: verb.into(), offset };
        let call = Call { order: Some(order), runner: orphan.runner.clone(), find: None };
        self.call(orphan.node, &call, ORDER_TIMEOUT).await
    }

    /// Releases or aborts orphans in the background. If the order is lost, their forwarder gives them up later.
    pub fn dismiss(self: &Arc<Self>, orphans: Vec<Orphan>, verb: Verb) {
        for orphan in orphans {
            let this = Arc::clone(self);
            tokio::spawn(async move { this.order(&orphan, verb, 0).await });
        }
    }

    /// Whether a step could run again if this node exited now. The partitions that it `keeps` have no next leader.
    pub async fn is_needed(self: &Arc<Self>, keeps: &[PartitionId]) -> bool {
        if self.local.forwarder.leads_other_than(keeps) {
            return true;
        }
        let own = self.fabric.identity().node;
        let schema = self.local.schema.borrow().clone();
        let mut at_runners = BTreeSet::new();
        for (origin, is_running) in self.local.forwarder.all() {
            if !is_running || !schema.runners().contains_key(&origin.deployment) {
                return true;
            }
            if !at_runners.contains(&origin) {
                let wanted = Wanted::Partition(origin.assignment.partition);
                let mut found = Arc::clone(self).find(wanted, origin.assignment.epoch).await;
                found.retain(|orphan| orphan.runner.is_some() && orphan.node != own);
                at_runners.extend(found.iter().map(|orphan| orphan.origin));
            }
            if !at_runners.contains(&origin) {
                return true;
            }
        }
        false
    }

    async fn call<T: Message + Default>(&self, node: NodeId, call: &Call, limit: Duration) -> Option<T> {
        let answer = self.fabric.call(node, Service::Orphans, call.encode_to_vec().into(), limit).await;
        T::decode(answer.ok()?).ok()
    }
}

impl Handler for Local {
    fn on_message(&self, _: NodeId, _: Bytes) {}

    fn on_call(&self, _: NodeId, payload: Bytes, reply: Reply) {
        let local = self.clone();
        tokio::spawn(async move {
            match local.answer(payload).await {
                Some(answer) => reply.send(answer.into()),
                None => reply.refuse("the call is invalid, or its runner does not answer"),
            }
        });
    }
}

impl Local {
    async fn answer(&self, payload: Bytes) -> Option<Vec<u8>> {
        let call = Call::decode(payload).ok()?;
        if let Some(find) = call.find {
            return Some(self.find(find).await?.encode_to_vec());
        }
        let order = call.order?;
        let chunk = match call.runner {
            Some(name) => timeout(ORDER_TIMEOUT, self.holder.pass(&name, &order)).await.ok()??,
            None => self.forwarder.obey(&order).await.unwrap_or_default(),
        };
        Some(chunk.encode_to_vec())
    }

    async fn find(&self, find: Find) -> Option<Found> {
        let partition = PartitionId(find.partition.try_into().ok()?);
        let _ = timeout(STEP_DOWN_WAIT, self.forwarder.until_stepped_down(partition, Epoch(find.epoch))).await;
        let wanted =
            InvocationId::from_bytes(&find.invocation).map_or(Wanted::Partition(partition), Wanted::Invocation);
        let mut named = self.holder.named(wanted);
        // A runner speaks only for its own deployment.
        named.retain(|(name, origin)| self.schema.borrow().runners().get(&origin.deployment) == Some(name));
        let own = self.forwarder.find(wanted).into_iter().map(|origin| (None, origin));
        let all = own.chain(named.into_iter().map(|(name, origin)| (Some(name), origin)));
        Some(Found {
            attempts: all.map(|(runner, origin)| FoundAttempt { origin: origin.to_string(), runner }).collect(),
        })
    }
}
