//! What a member needs from the program that runs it.

use std::sync::Arc;

use abide_config::Config;
use abide_controller::ControllerOptions;
use abide_invoker::{DiscoverError, DiscoverRequest, Invoker, InvokerOptions};
use abide_log::LogTransport;
use abide_log_server::LogServer;
use abide_metadata::{Joined, Metadata, Supports};
use abide_node_status::state::NodeState;
use abide_partition_store::PartitionStores;
use abide_processor::{Fatal, ProcessorOptions, RunAttempts, SnapshotRepository};
use abide_rpc::{Fabric, FabricOptions};
use abide_schema::Defaults;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::background::membership::Exclusion;

/// A node that has joined its cluster and opened its databases.
pub struct Parts {
    /// The state of the node, which receives the member.
    pub state: Arc<NodeState>,
    /// The client of the metadata plane.
    pub metadata: Metadata,
    /// The identity of this start of the node.
    pub joined: Joined,
    /// The data of its partitions.
    pub storage: Storage,
    /// The options of its components.
    pub options: Options,
    /// Ends the process when the node cannot stay in the cluster.
    pub on_exclusion: Arc<dyn Fn(Exclusion) + Send + Sync>,
    /// Stops the background tasks. Pass it to [`crate::stop()`].
    pub background: CancellationToken,
}

/// Where a node keeps the data of partitions.
pub struct Storage {
    /// `None` without the role `log-server`.
    pub log_server: Option<Arc<LogServer>>,
    /// `None` without the role `worker`.
    pub stores: Option<Arc<PartitionStores>>,
    /// Ends the process when the partition stores fail.
    pub on_failed_stores: Fatal,
    /// The repository of snapshots.
    pub snapshots: Arc<SnapshotRepository>,
}

/// The options of a member's components. The simulation passes its own network and tiny limits.
pub struct Options {
    /// The connections to other nodes.
    pub fabric: FabricOptions,
    /// The connections to services.
    pub invoker: InvokerOptions,
    /// The limits of partitions.
    pub processor: ProcessorOptions,
    /// The settings of services that choose none.
    pub schema_defaults: Defaults,
    /// The formats that the node announces.
    pub supports: Supports,
    /// Carries the messages of the log over the connections.
    pub log_transport: fn(&Arc<Fabric>) -> Arc<dyn LogTransport>,
    /// Connects the leaders to the invoker.
    pub attempts: Box<ConnectAttempts>,
    /// Checks that the candidate of a ramp answers. A discovery opens a socket of its own.
    pub contact: fn(Arc<Invoker>, DiscoverRequest) -> Contacting,
}

type Contacting = BoxFuture<'static, Result<(), DiscoverError>>;
type ConnectAttempts = dyn Fn(Arc<Invoker>) -> Arc<dyn RunAttempts> + Send + Sync;

/// The options of a node's controller.
pub fn controller_options(config: &Config) -> ControllerOptions {
    let nodes_expected = config.metadata_client.addresses.len();
    let mut options = ControllerOptions::new(config.networking.failure_timeout, nodes_expected);
    options.liveness.replace_after = config.worker.replacement_delay;
    options.move_limits.copies = config.worker.concurrent_copies_limit.get() as usize;
    options
}
