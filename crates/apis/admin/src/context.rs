//! The options of the API and the state that all requests share.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Mode};
use abide_encryption::SecretHeaders;
use abide_listener::{ByteBudget, ConnectionLimit};
use abide_schema::Schema;
use tokio::sync::{Mutex, Semaphore, watch};

use crate::engine::Engine;
use crate::first_replays::FirstReplays;
use crate::stranded::StrandedCounts;
use crate::value_reads::ValueReads;
use crate::watches::Watches;
use abide_admin_ports::{MetricsText, Observer, Operator, Sql};

/// The settings of the admin API.
#[derive(Debug, Clone)]
pub struct AdminOptions {
    /// Headers whose values distinguish deployments at the same address. Names are in lower case.
    pub deployment_routing_headers: Vec<String>,
    /// Maximum number of concurrent requests; further requests get status 429. `None` means no limit.
    pub concurrent_requests_max: Option<NonZeroUsize>,
    /// Maximum number of connections; requests on further ones get status 503.
    pub connections: ConnectionLimit,
    /// The ingress URL that `GET /version` reports to tools.
    pub ingress_endpoint: Option<String>,
    /// The URL of this API for operators, without a slash at its end. Links to incidents begin with it.
    pub advertised_url: String,
    /// Whether the paths of the web UI are served.
    pub web_ui: bool,
    /// Names under which browsers reach the API, besides addresses and internal names.
    pub hosts: Vec<String>,
    /// Whether clients must present a certificate of the cluster.
    pub require_certificate: bool,
    /// Maximum size of a value that a request writes to a state.
    pub state_value_bytes_max: usize,
    /// The memory for values that requests read, such as downloads.
    pub value_reads_bytes_max: usize,
    /// How long a shutdown waits for requests in progress.
    pub drain: Duration,
}

impl Default for AdminOptions {
    fn default() -> Self {
        Self {
            deployment_routing_headers: Vec::new(),
            concurrent_requests_max: None,
            connections: ConnectionLimit::default(),
            ingress_endpoint: None,
            advertised_url: String::new(),
            web_ui: true,
            hosts: Vec::new(),
            require_certificate: false,
            state_value_bytes_max: 32 << 20,
            value_reads_bytes_max: 96 << 20,
            drain: Duration::from_secs(5),
        }
    }
}

/// The state that all requests share.
pub(crate) struct Context {
    pub(crate) options: AdminOptions,
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) schema: watch::Receiver<Arc<Schema>>,
    /// Held during a change of the schema. Concurrent changes would conflict, and each would hold its own copy.
    pub(crate) schema_change: Mutex<()>,
    /// Held during a change of the rules, for the same reason.
    pub(crate) rules_change: Mutex<()>,
    /// Held while a list of all deployments is encoded. Each concurrent list would need a thread and many megabytes.
    pub(crate) deployment_list: Mutex<()>,
    pub(crate) metrics: MetricsText,
    pub(crate) sql: Option<Arc<dyn Sql>>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) operator: Option<Arc<dyn Operator>>,
    pub(crate) watches: Watches,
    pub(crate) replays: ReplayLimits,
    pub(crate) value_reads: ValueReads,
    pub(crate) stranded: StrandedCounts,
    /// One permit per concurrent request; `None` means no limit.
    pub(crate) request_permits: Option<Semaphore>,
    pub(crate) access: Arc<AccessControl>,
    /// Memory for the bodies of requests.
    pub(crate) budget: ByteBudget,
    /// Headers that are encrypted in schedules.
    pub(crate) secret_headers: SecretHeaders,
}

/// The number of replays that a node runs at once, and of the requests that can share them.
pub(crate) const REPLAYS_MAX: usize = 8;

/// The permits for replays.
pub(crate) struct ReplayLimits {
    pub(crate) requests: Semaphore,
    pub(crate) running: Semaphore,
    pub(crate) first: FirstReplays,
}

impl Default for ReplayLimits {
    fn default() -> Self {
        Self {
            requests: Semaphore::new(REPLAYS_MAX),
            running: Semaphore::new(REPLAYS_MAX),
            first: FirstReplays::default(),
        }
    }
}

/// Memory for the bodies of requests, if the node sets no other budget.
const BUDGET_BYTES: usize = 64 << 20;

impl Context {
    pub(crate) fn new(
        options: AdminOptions,
        engine: Box<dyn Engine>,
        schema: watch::Receiver<Arc<Schema>>,
        metrics: MetricsText,
    ) -> Self {
        let value_reads = ValueReads::new(options.value_reads_bytes_max);
        let request_permits =
            options.concurrent_requests_max.map(|max| Semaphore::new(max.get().min(Semaphore::MAX_PERMITS)));
        Self {
            options,
            engine,
            schema,
            schema_change: Mutex::default(),
            rules_change: Mutex::default(),
            deployment_list: Mutex::default(),
            metrics,
            sql: None,
            observer: None,
            operator: None,
            watches: Watches::default(),
            replays: ReplayLimits::default(),
            value_reads,
            stranded: StrandedCounts::default(),
            request_permits,
            access: Arc::new(AccessControl::new(Mode::Off)),
            budget: ByteBudget::new(BUDGET_BYTES),
            secret_headers: SecretHeaders::default(),
        }
    }

    /// The schema as this node knows it now.
    pub(crate) fn schema(&self) -> Arc<Schema> {
        self.schema.borrow().clone()
    }
}
