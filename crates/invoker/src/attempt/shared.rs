//! The state that all attempts of an invoker share.

use std::sync::Arc;

use abide_schema::{Deployment, Schema};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::attempt::slots::Slots;
use crate::attempt::unfinished::Unfinished;
use crate::metrics::Metrics;
use crate::options::InvokerOptions;
use crate::registry::balancer::{Balancers, NoInstance};
use crate::registry::instances::RegistryUri;
use crate::transport::pool::{Pool, Remote};

/// Options, connections and limits of one invoker.
pub(crate) struct Shared {
    pub(crate) options: Arc<InvokerOptions>,
    pub(crate) schema: watch::Receiver<Arc<Schema>>,
    pub(crate) pool: Pool,
    pub(crate) balancers: Balancers,
    /// For messages of endpoints that are incomplete or not delivered.
    pub(crate) memory: Arc<Semaphore>,
    pub(crate) slots: Slots,
    pub(crate) unfinished: Unfinished,
    /// Reloads the signing key when its file changes.
    pub(crate) _key_reloader: Option<AbortOnDropHandle<()>>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Shared {
    /// Where to send an attempt for a deployment.
    pub(crate) async fn remote(
        &self,
        schema: &Schema,
        deployment: &Deployment,
    ) -> Result<Arc<Remote>, NoInstance> {
        match RegistryUri::parse(&deployment.uri) {
            None => Ok(self.pool.remote(deployment)?),
            Some(uri) => self.balancers.choose(uri, schema, deployment).await,
        }
    }

    pub(crate) fn count_failure(&self) {
        self.metrics.failed();
    }
}
