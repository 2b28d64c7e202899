//! Gives the admin API and the ingress the status of the cluster, and the admin API the log filter of this node.

use std::sync::Arc;
use std::time::Duration;

use abide_admin_ports::{ClusterEvent, ClusterStats, FilterChange, FilterState, Observer};
use abide_ingress_http::{NodeStatus, Refreshed, Stats};
use abide_rpc::proto::cluster::LogFilterChange;
use abide_schema::{KafkaProperties, Subscription};
use async_trait::async_trait;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::{cluster, ready};
use crate::document_refresh::DocumentRefresh;
use crate::state::NodeState;

/// How long requests share the status of the cluster, for which all nodes are asked.
const STATS_SHARED_FOR: Duration = Duration::from_secs(1);

/// The node as the admin API and the ingress see it.
pub struct AdminObserver {
    state: Arc<NodeState>,
    schema: Arc<DocumentRefresh>,
    /// The last status without and with the load of the nodes, and when it was complete.
    last_stats: [Mutex<Option<(Instant, Value)>>; 2],
}

impl AdminObserver {
    /// Observes a node, whose schema it can refresh.
    pub fn new(state: Arc<NodeState>, schema: Arc<DocumentRefresh>) -> Self {
        Self { state, schema, last_stats: Default::default() }
    }
}

#[async_trait]
impl Observer for AdminObserver {
    async fn stats(&self, with_load: bool) -> Result<Value, String> {
        let member = self.state.joined().map_err(|blocker| blocker.to_string())?;
        // Requests that arrive while the nodes are asked wait here for the same answer.
        let mut last = self.last_stats[usize::from(with_load)].lock().await;
        if let Some((at, document)) = &*last
            && at.elapsed() < STATS_SHARED_FOR
        {
            return Ok(document.clone());
        }
        let cluster = cluster::for_clients(&self.state, member, with_load).await;
        let document = json!(ClusterStats::of(&cluster));
        *last = Some((Instant::now(), document.clone()));
        Ok(document)
    }

    async fn awaits_start(&self, subscription: &Subscription, properties: &KafkaProperties) -> bool {
        match self.state.joined() {
            Ok(member) => abide_ingress_kafka::await_start(&member.metadata, subscription, properties).await,
            Err(_) => false,
        }
    }

    fn events(&self, after: u64) -> Vec<ClusterEvent> {
        self.state.history.after(after)
    }

    fn log_filter(&self, change: FilterChange) -> FilterState {
        let change = match change {
            FilterChange::None => LogFilterChange::default(),
            FilterChange::Reset => LogFilterChange { reset: true, filter: None },
            FilterChange::Set(filter) => LogFilterChange { filter: Some(filter), reset: false },
        };
        let state = self.state.log_filter.change(&change);
        FilterState {
            filter: state.filter,
            configured: state.configured,
            refused: (!state.refused.is_empty()).then_some(state.refused),
        }
    }
}

impl NodeStatus for AdminObserver {
    fn unready_reason(&self) -> Option<String> {
        ready::unready_reason(&self.state)
    }

    fn cluster_stats(&self) -> Stats<'_> {
        self.stats(false)
    }

    fn state_machine(&self) -> u32 {
        let member = self.state.member.get();
        member.map_or(1, |member| member.metadata.view().state_machine_in_force())
    }

    fn refresh_schema(&self) -> Refreshed<'_> {
        // After a timeout, the request gets its answer from the version that this node has.
        Box::pin(async { _ = self.schema.refresh().await })
    }
}
