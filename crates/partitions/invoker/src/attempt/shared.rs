//! The state that all attempts of an invoker share.

use std::sync::{Arc, OnceLock};

use abide_memory::MemoryPool;
use abide_schema::{Deployment, Schema};
use abide_types::DeploymentId;
use tokio::sync::watch;

use crate::api::{Effect, Retry};
use crate::attempt::idle_limits::IdleLimits;
use crate::attempt::request_limits::RequestLimits;
use crate::attempt::slots::Slots;
use crate::attempt::unfinished::Unfinished;
use crate::failure::AttemptError;
use crate::metrics::Metrics;
use crate::options::InvokerOptions;
use crate::orphans::directory::Orphans;
use crate::outages::Outages;
use crate::registry::balancer::{Balancers, NoInstance};
use crate::registry::instances::RegistryUri;
use crate::transport::pool::{Pool, Remote};

/// Options, connections and limits of one invoker.
pub(crate) struct Shared {
    pub(crate) options: Arc<InvokerOptions>,
    pub(crate) schema: watch::Receiver<Arc<Schema>>,
    pub(crate) pool: Pool,
    pub(crate) balancers: Balancers,
    /// The memory budget for messages of endpoints that are incomplete, or not yet delivered to the leader.
    pub(crate) memory: MemoryPool,
    pub(crate) slots: Slots,
    pub(crate) unfinished: Unfinished,
    pub(crate) idle_limits: IdleLimits,
    pub(crate) request_limits: RequestLimits,
    pub(crate) outages: Outages,
    /// Set on the nodes of a cluster.
    pub(crate) orphans: OnceLock<Arc<Orphans>>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Shared {
    /// The address and connections for an attempt at `deployment`. For a `registry` address, this chooses an instance.
    pub(crate) async fn remote(&self, schema: &Schema, deployment: &Deployment) -> Result<Arc<Remote>, NoInstance> {
        match RegistryUri::parse(&deployment.uri) {
            None => Ok(self.pool.remote(deployment)?),
            Some(uri) => self.balancers.choose(uri, schema, deployment).await,
        }
    }

    /// Converts an error to the terminal effect of its attempt. Counts it in the metrics, unless the attempt is only
    /// resent.
    pub(crate) fn failed(&self, error: AttemptError, deployment: Option<DeploymentId>) -> Effect {
        if error.retry != Retry::Resend {
            self.metrics.failed();
        }
        Effect::Failed(error.into_attempt_failure(deployment))
    }
}
