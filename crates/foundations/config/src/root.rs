//! The root of the configuration tree: options of the node itself.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use abide_input::address::{host_of, is_loopback};
use abide_input::network::Network;
use abide_types::{ReplicationSpec, Role};
use serde::{Deserialize, Serialize};

use crate::invocations::RetryPolicy;
use crate::kubernetes::KubernetesConfig;
use crate::listening::{AdminConfig, DialInConfig, IngressConfig, ListenMode, MetricsConfig};
use crate::metadata::{MetadataClientConfig, MetadataServerConfig};
use crate::networking::NetworkingConfig;
use crate::storage::LogServerConfig;
use crate::text::{ByteCount, duration, duration_option, ip_option, replication, roles};
use crate::tls::{AccessConfig, TlsConfig};
use crate::worker::WorkerConfig;

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Config {
    /// Roles of this node. Fewer roles isolate the load of a node. Small clusters run all roles on
    /// every node.
    #[serde(with = "roles")]
    pub roles: Vec<Role>,
    /// Name of this node. It must be unique in the cluster and cannot change later. If this option is unset and
    /// `base-dir` has the data of exactly one stopped node, this node takes that name and data. [default: the host
    /// name]
    pub node_name: String,
    /// Name of the cluster to form or join. A node rejects data and peers of other clusters.
    pub cluster_name: String,
    /// Location of this node, as `region` or `region.zone`. Replicas of a partition are placed in
    /// different locations. Without this option, a pod of a StatefulSet uses its topology labels.
    /// [default: unset]
    pub location: String,
    /// Directory for the data of this node, which is stored in `<base-dir>/<node-name>`.
    pub base_dir: PathBuf,
    /// Forms a new cluster at the first start, unless a node in `metadata-client.addresses` has one.
    /// Enable it on one node at most. Two nodes that do not list each other would form two clusters.
    pub auto_provision: bool,
    /// Time after which `auto-provision` forms a cluster without the nodes in `metadata-client.addresses` that do not
    /// answer. Set it only for the first start of a new cluster. If a silent node has a cluster, this node forms a
    /// second one. [default: no limit]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub auto_provision_timeout: Option<Duration>,
    /// Number of partitions of a new cluster. It cannot be changed later. Higher values spread the
    /// load over more cores and nodes. Lower values reduce the work of idle nodes.
    pub default_num_partitions: u16,
    /// Number of disks a record must reach before it is committed, in a new cluster. Higher values
    /// survive more failures. Lower values commit faster. With the value *n*, every partition has
    /// *2n − 1* replicas. 0 means a replica on each node, at most three, so that two nodes both have to run.
    /// `{zone = 2, node = 3}` sets the number of replicas and the minimum number of zones (or regions) instead. With 0
    /// or a table, a majority of the replicas has to store each record.
    #[serde(with = "replication")]
    pub default_replication: ReplicationSpec,
    /// Number of worker threads. Blocking disk operations use other threads. [default: number of
    /// CPU cores]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_thread_pool_size: Option<NonZeroUsize>,
    /// Maximum time to wait for the cluster at startup. Higher values tolerate a slow cluster.
    /// Lower values exit sooner, so that a supervisor can restart the node.
    #[serde(with = "duration")]
    pub initialization_timeout: Duration,
    /// Maximum time for a graceful shutdown, in which the node transfers leadership and finishes
    /// requests and running steps. Higher values let longer steps finish. Lower values stop the node sooner.
    #[serde(with = "duration")]
    pub shutdown_timeout: Duration,
    /// Where the ingress and the admin API listen. Sockets are in the data directory of the node
    /// (`ingress.sock`, `admin.sock`). The node port is always a TCP port.
    pub listen_mode: ListenMode,
    /// IP address to bind all ports to. Sections can override it. `::` means all addresses, and
    /// 127.0.0.1 includes `::1`. [default: `::` in the image,
    /// or if `advertised-address` or `metadata-client.addresses` names another host than localhost, and for a port whose own
    /// `advertised-address` does; otherwise 127.0.0.1]
    #[serde(with = "ip_option", skip_serializing_if = "Option::is_none")]
    pub bind_ip: Option<IpAddr>,
    /// Addresses and networks that may control this node without a credential, as its own machine may, such as
    /// `10.0.0.7` or `10.0.0.0/24`. The entry `container-host` means the host of this container, and does not apply to
    /// the ingress. A reload applies changes. [default: `container-host` in the image without a configuration file and
    /// an `advertised-address`; otherwise none]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_networks: Option<Vec<String>>,
    /// Node port, for traffic between nodes, `abidectl`, health checks and metrics. 0 selects a
    /// free port.
    pub bind_port: u16,
    /// Address and port to bind the node port to. Overrides `bind-ip` and `bind-port`.
    pub bind_address: Option<SocketAddr>,
    /// Address of the node port for other nodes, as `host:port`. [default: the bound address if it
    /// is a specific one, otherwise the host name]
    pub advertised_address: Option<String>,
    /// Serves although the data directory has last run at another address. Otherwise the node waits for `abidectl nodes
    /// confirm-move`, because the directory may be a copy. Enable it on platforms without stable addresses.
    pub accept_new_address: bool,
    /// Number of CPU cores from which this node derives its threads and the upper limits of its memory
    /// budgets. [default: the quota of the cgroup, or the cores
    /// that the process can run on]
    pub cpu_limit: Option<NonZeroU32>,
    /// Number of CPU cores that the node's container has requested. It applies in place of `cpu-limit` if that is not
    /// set. [default: none]
    pub cpu_request: Option<NonZeroU32>,
    /// Memory that this node may use. The defaults of the other options for memory are shares of it.
    /// [default: the limit of the cgroup, or the memory of the machine]
    pub memory_limit: Option<ByteCount>,
    /// Number of nodes that share this machine. Each takes an equal part of its memory and its cores, but at least
    /// 512 MiB and two cores. `cpu-limit` and `memory-limit` have priority.
    pub nodes_per_machine: NonZeroU32,
    /// Memory for all databases of this node. Higher values reduce disk reads and compactions.
    /// Lower values leave memory for invocations and queries.
    /// The default depends on the memory and the cores of the node.
    pub rocksdb_total_memory_size: ByteCount,
    /// Retries of failed attempts.
    pub default_retry_policy: RetryPolicy,
    /// Upper limit for the `max-attempts` of services. [default: no limit]
    pub max_retry_policy_max_attempts: Option<u32>,
    /// How long the result of a request with an idempotency key is kept. Higher values recognise
    /// later retries. Lower values save disk space.
    /// [default: 1d, and 7d for a failure]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub default_idempotency_retention: Option<Duration>,
    /// How long the journal of a completed invocation is kept. Higher values keep more history to
    /// inspect. Lower values save disk space. 0 deletes the journal immediately.
    /// [default: 1d, and 7d for a failure]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub default_journal_retention: Option<Duration>,
    /// How long the result and the state of a completed workflow are kept. Higher values keep them
    /// readable for longer. Lower values save disk space.
    /// [default: 1d, and 7d for a failure]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub default_workflow_completion_retention: Option<Duration>,
    /// Upper limit for the idempotency retention of services. [default: no limit]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub max_idempotency_retention: Option<Duration>,
    /// Upper limit for the journal retention of services. [default: no limit]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub max_journal_retention: Option<Duration>,
    /// Upper limit for the completion retention of workflows. [default: no limit]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub max_workflow_completion_retention: Option<Duration>,
    /// Log filter, in the syntax of `RUST_LOG`. The environment variable `RUST_LOG` overrides it.
    /// More detail uses more CPU and disk space.
    pub log_filter: String,
    /// Format of log messages.
    pub log_format: LogFormat,
    /// Disables colours, even on a terminal.
    pub log_disable_ansi_codes: bool,
    /// OTLP endpoint that receives the spans of invocations. `http://host:4317` and `https://` use
    /// gRPC. `otlp+http://host:4318/v1/traces` and `otlp+https://` use HTTP. `otlp+http+json://`
    /// uses HTTP with JSON. A URL without a port means 80, or 443 with TLS. [default: no tracing]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing_endpoint: Option<String>,
    /// OTLP endpoint for the spans of invocations only. It overrides `tracing-endpoint`. Currently
    /// both receive the same spans. [default: `tracing-endpoint`]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tracing_services_endpoint: Option<String>,
    /// Headers for each OTLP request, such as an authorization token.
    pub tracing_headers: BTreeMap<String, String>,
    /// Connections between nodes.
    pub networking: NetworkingConfig,
    /// TLS on all ports, and between nodes.
    #[serde(skip_serializing_if = "TlsConfig::is_unset")]
    pub tls: TlsConfig,
    /// Access to the ingress and to the admin API.
    #[serde(skip_serializing_if = "AccessConfig::is_unset")]
    pub access: AccessConfig,
    /// The HTTP port for clients.
    pub ingress: IngressConfig,
    /// The admin API.
    pub admin: AdminConfig,
    /// The port for services that connect to the cluster.
    #[serde(skip_serializing_if = "DialInConfig::is_unset")]
    pub dial_in: DialInConfig,
    /// Metrics for Prometheus.
    #[serde(skip_serializing_if = "MetricsConfig::is_unset")]
    pub metrics: MetricsConfig,
    /// Access to the metadata servers.
    pub metadata_client: MetadataClientConfig,
    /// The metadata server.
    pub metadata_server: MetadataServerConfig,
    /// The log server.
    pub log_server: LogServerConfig,
    /// Partition processors and the invocation of services.
    pub worker: WorkerConfig,
    /// A node that is a pod of a StatefulSet.
    #[serde(skip_serializing_if = "KubernetesConfig::is_unset")]
    pub kubernetes: KubernetesConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            roles: Role::ALL.to_vec(),
            node_name: String::new(),
            cluster_name: "localcluster".to_owned(),
            location: String::new(),
            base_dir: PathBuf::from("abide-data"),
            auto_provision: true,
            auto_provision_timeout: None,
            default_num_partitions: 24,
            default_replication: ReplicationSpec::default(),
            default_thread_pool_size: None,
            initialization_timeout: Duration::from_secs(5 * 60),
            shutdown_timeout: Duration::from_secs(60),
            listen_mode: ListenMode::default(),
            bind_ip: None,
            trusted_networks: None,
            bind_port: 5122,
            bind_address: None,
            advertised_address: None,
            accept_new_address: false,
            cpu_limit: None,
            cpu_request: None,
            nodes_per_machine: NonZeroU32::MIN,
            memory_limit: None,
            rocksdb_total_memory_size: ByteCount::mib(1024),
            default_retry_policy: RetryPolicy::default(),
            max_retry_policy_max_attempts: None,
            default_idempotency_retention: None,
            default_journal_retention: None,
            default_workflow_completion_retention: None,
            max_idempotency_retention: None,
            max_journal_retention: None,
            max_workflow_completion_retention: None,
            log_filter: "warn,abide=info".to_owned(),
            log_format: LogFormat::Pretty,
            log_disable_ansi_codes: false,
            tracing_endpoint: None,
            tracing_services_endpoint: None,
            tracing_headers: BTreeMap::new(),
            networking: NetworkingConfig::default(),
            tls: TlsConfig::default(),
            access: AccessConfig::default(),
            ingress: IngressConfig::default(),
            admin: AdminConfig::default(),
            dial_in: DialInConfig::default(),
            metrics: MetricsConfig::default(),
            metadata_client: MetadataClientConfig::default(),
            metadata_server: MetadataServerConfig::default(),
            log_server: LogServerConfig::default(),
            worker: WorkerConfig::default(),
            kubernetes: KubernetesConfig::default(),
        }
    }
}

impl Config {
    /// The data directory of this node.
    pub fn node_dir(&self) -> PathBuf {
        self.base_dir.join(&self.node_name)
    }

    /// The IP address of the ports that set none themselves.
    pub fn default_bind_ip(&self) -> IpAddr {
        if let Some(ip) = self.bind_ip {
            return ip;
        }
        let advertised = self.advertised_host_port();
        let listed = self.metadata_client.hosts_and_ports();
        if advertised.iter().chain(&listed).any(|address| !is_loopback(host_of(address))) {
            return Ipv6Addr::UNSPECIFIED.into();
        }
        let advertised_ip = advertised.and_then(|address| host_of(&address).parse().ok());
        advertised_ip.unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// The IP address of a port that sets none itself, but has an advertised address of its own.
    fn bind_ip_for(&self, advertised: Option<&str>) -> IpAddr {
        let url = advertised.and_then(|text| abide_input::address::url(text).ok());
        let is_remote = url.is_some_and(|url| url.host().is_some_and(|host| !is_loopback(host_of(host))));
        if is_remote && self.bind_ip.is_none() { Ipv6Addr::UNSPECIFIED.into() } else { self.default_bind_ip() }
    }

    /// The valid entries of `trusted-networks`.
    pub fn trusted(&self) -> Vec<Network> {
        self.trusted_networks.iter().flatten().filter_map(|text| text.parse().ok()).collect()
    }

    /// The address that the node port binds to.
    pub fn node_bind(&self) -> SocketAddr {
        self.bind_address.unwrap_or_else(|| SocketAddr::new(self.default_bind_ip(), self.bind_port))
    }

    /// The address that the ingress binds to.
    pub fn ingress_bind(&self) -> SocketAddr {
        let ip = self.ingress.bind_ip.unwrap_or_else(|| self.bind_ip_for(self.ingress.advertised_address.as_deref()));
        self.ingress.bind_address.unwrap_or_else(|| SocketAddr::new(ip, self.ingress.bind_port))
    }

    /// The address that the port for runners binds to. `None` if the node accepts none.
    pub fn dial_in_bind(&self) -> Option<SocketAddr> {
        let ip = self.dial_in.bind_ip.unwrap_or_else(|| self.bind_ip_for(self.dial_in.advertised_address.as_deref()));
        Some(SocketAddr::new(ip, self.dial_in.bind_port?))
    }

    /// The address that the admin API binds to.
    pub fn admin_bind(&self) -> SocketAddr {
        let ip = self.admin.bind_ip.unwrap_or_else(|| self.bind_ip_for(self.admin.advertised_address.as_deref()));
        self.admin.bind_address.unwrap_or_else(|| SocketAddr::new(ip, self.admin.bind_port))
    }

    /// Whether the ingress listens on a port, a socket or both.
    pub fn ingress_listen_mode(&self) -> ListenMode {
        self.ingress.listen_mode.unwrap_or(self.listen_mode)
    }

    /// Whether the admin API listens on a port, a socket or both.
    pub fn admin_listen_mode(&self) -> ListenMode {
        self.admin.listen_mode.unwrap_or(self.listen_mode)
    }

    /// The configured `host:port` of the node port for other nodes.
    pub fn advertised_host_port(&self) -> Option<String> {
        abide_input::address::node_address(self.advertised_address.as_ref()?).ok()
    }

    /// Maximum size of a request body.
    pub fn ingress_request_bytes_max(&self) -> ByteCount {
        let limit = self.ingress.request_size_limit;
        limit.unwrap_or(self.networking.message_size_limit)
    }

    /// Maximum size of a message from a service.
    pub fn invoker_message_bytes_max(&self) -> ByteCount {
        let limit = self.worker.invoker.message_size_limit;
        limit.unwrap_or(self.networking.message_size_limit)
    }

    /// Memory for the database that all partition stores share.
    pub fn partition_store_memory(&self) -> ByteCount {
        self.database_memory(self.worker.storage.rocksdb_memory_ratio)
    }

    /// Memory for the database of the log server.
    pub fn log_server_memory(&self) -> ByteCount {
        self.database_memory(self.log_server.rocksdb_memory_ratio)
    }

    /// Memory for the database of the metadata server.
    pub fn metadata_server_memory(&self) -> ByteCount {
        self.database_memory(self.metadata_server.rocksdb_memory_ratio)
    }

    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the share need not be exact, and validation keeps the ratio between 0 and 1"
    )]
    fn database_memory(&self, ratio: f64) -> ByteCount {
        ByteCount((self.rocksdb_total_memory_size.0 as f64 * ratio) as u64)
    }
}

/// The format of log messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", try_from = "String")]
pub enum LogFormat {
    /// Several lines per message, for reading.
    Pretty,
    /// One line per message, for reading.
    Compact,
    /// One JSON object per message, for log collectors.
    Json,
}

impl TryFrom<String> for LogFormat {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "pretty" => Ok(Self::Pretty),
            "compact" => Ok(Self::Compact),
            "json" => Ok(Self::Json),
            _ => Err(format!("invalid log format '{text}': use pretty, compact or json")),
        }
    }
}
