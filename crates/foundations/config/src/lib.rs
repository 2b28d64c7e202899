//! The configuration of a node as one typed tree.
//!
//! Values come from the defaults, a TOML file and environment variables, in this order:
//! `ABIDE_WORKER__CLEANUP_INTERVAL` overrides `worker.cleanup-interval`. The command line sets
//! fields afterwards and calls [`Config::validate`]. Components receive their section.
//! Start at [`Config`] for the options and at [`Config::load`] for their sources. [`Sizing::of`] has the
//! defaults that depend on the machine.

mod cgroup;
mod differences;
mod invocations;
mod kubernetes;
mod listening;
mod load;
mod machine;
mod metadata;
mod networking;
mod overrides;
mod problems;
mod registry_file;
mod restate;
mod root;
mod secrets;
mod sizing;
mod snapshots;
mod spelling;
mod storage;
mod text;
mod tls;
mod validate;
mod variables;
mod worker;

pub use cgroup::available_memory;
pub use invocations::{OnMaxAttempts, RetryPolicy};
pub use kubernetes::KubernetesConfig;
pub use listening::{
    AdminConfig, DialInConfig, IngestionConfig, IngressConfig, KafkaClusterConfig, ListenMode, MetricsConfig,
    QueryEngineConfig, RateLimitConfig,
};
pub use load::host_name;
pub use machine::Machine;
pub use metadata::{MetadataClientConfig, MetadataServerConfig};
pub use networking::NetworkingConfig;
pub use problems::{ConfigError, Warning};
pub use restate::{RESTATE_FILE_VARIABLE, adopt_restate_variables};
pub use root::{Config, LogFormat};
pub use sizing::{Budgets, FileShares, Sizing};
pub use snapshots::{DurabilityMode, ObjectStoreRetryPolicy, SnapshotsConfig};
pub use storage::{LogServerConfig, PartitionStoreConfig};
pub use text::ByteCount;
pub use tls::{AccessConfig, AccessMode, IssuerConfig, TlsConfig, TlsMode};
pub use validate::InvalidValue;
pub use worker::{InvokerConfig, WorkerConfig};
