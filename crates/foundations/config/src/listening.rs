//! The ports for clients, operators and runners.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::{ByteCount, duration, duration_option, ip_option};

/// Where the ingress and the admin API listen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ListenMode {
    /// On a TCP port and a Unix socket.
    #[default]
    All,
    /// On a TCP port.
    Tcp,
    /// On a Unix socket. Only programs on the same machine with access to the file can connect.
    Unix,
}

impl ListenMode {
    /// Whether this mode includes a TCP port.
    pub const fn has_port(self) -> bool {
        matches!(self, Self::All | Self::Tcp)
    }

    /// Whether this mode includes a Unix socket.
    pub const fn has_socket(self) -> bool {
        matches!(self, Self::All | Self::Unix)
    }
}

/// The HTTP port for clients, on nodes with the role `http-ingress`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct IngressConfig {
    /// Where to listen. [default: `listen-mode` of the node]
    pub listen_mode: Option<ListenMode>,
    /// IP address to bind to. [default: `bind-ip` of the node]
    #[serde(with = "ip_option", skip_serializing_if = "Option::is_none")]
    pub bind_ip: Option<IpAddr>,
    /// Port to bind to. 0 selects a free port.
    pub bind_port: u16,
    /// Address and port to bind to. Overrides `bind-ip` and `bind-port`.
    pub bind_address: Option<SocketAddr>,
    /// URL of this ingress for clients, shown in listings. [default: derived from the address of
    /// the node]
    pub advertised_address: Option<String>,
    /// Maximum size of a request body. Larger requests are rejected with status 413. [default:
    /// `networking.message-size-limit`]
    pub request_size_limit: Option<ByteCount>,
    /// Maximum number of concurrent requests. Further requests are rejected with status 429. Lower
    /// values limit the memory that clients can use. [default: no limit]
    pub concurrent_api_requests_limit: Option<NonZeroU32>,
    /// Maximum number of connections with requests in progress. Requests on further connections are
    /// rejected with status 503, except for health checks. The limit on open files can lower it.
    /// [default: about half of the limit on open files, at most 65,536 and one per 64 KiB of memory]
    pub max_connections: Option<NonZeroU32>,
    /// Memory for large request bodies, including those of the admin API. Large results have a separate budget of the
    /// same size. Requests and results wait while their budget is used up. Higher values allow more of them at once.
    /// Lower values leave more memory to the rest of the node. The default depends on the memory and the cores of the
    /// node.
    pub memory_limit: ByteCount,
    /// Number of partitions of each node that receive calls without a key at the same time. Use the same value on all
    /// nodes. Higher values use more cores. Lower values let more calls share one write to the log. [default: one for
    /// four CPU cores]
    pub partitions_per_turn: Option<NonZeroU32>,
    /// Maximum number of concurrent streams of an HTTP/2 connection. [default: the limit of the
    /// HTTP library]
    pub http2_max_concurrent_streams: Option<NonZeroU32>,
    /// Maximum lifetime that a writer can request for a stream with `Stream-TTL` or `Stream-Expires-At`. Requests for
    /// more are rejected with status 400. Use the same value on all nodes. [default: no limit]
    #[serde(with = "duration_option", skip_serializing_if = "Option::is_none")]
    pub max_stream_ttl: Option<Duration>,
    /// Further headers whose values are encrypted in journals and schedules, so that queries, snapshots and
    /// backups do not reveal them. Handlers receive the values. The usual headers of credentials, such as
    /// `authorization`, `cookie` and `x-api-key`, are always encrypted.
    pub secret_headers: Vec<String>,
    /// Further websites whose pages can use the ingress, such as `https://shop.example.com`, `https://*.example.com` or
    /// `*`. Pages of localhost, of the ingress's own host and of the web UI always can. [default: none]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_origins: Vec<String>,
    /// Maximum time for requests in progress to finish when the node stops.
    #[serde(with = "duration")]
    pub drain_timeout: Duration,
    /// Maximum rate of requests.
    pub rate_limit: RateLimitConfig,
    /// Kafka clusters. Every node must have the same list. Prefer the admin API, which can change
    /// clusters at runtime.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kafka_clusters: Vec<KafkaClusterConfig>,
    /// Transfer of Kafka records to partitions.
    pub ingestion: IngestionConfig,
}

impl Default for IngressConfig {
    fn default() -> Self {
        Self {
            listen_mode: None,
            bind_ip: None,
            bind_port: 8080,
            bind_address: None,
            advertised_address: None,
            request_size_limit: None,
            concurrent_api_requests_limit: None,
            max_connections: None,
            memory_limit: ByteCount::mib(256),
            partitions_per_turn: None,
            http2_max_concurrent_streams: None,
            max_stream_ttl: None,
            secret_headers: Vec::new(),
            allowed_origins: Vec::new(),
            drain_timeout: Duration::from_secs(5),
            rate_limit: RateLimitConfig::default(),
            kafka_clusters: Vec::new(),
            ingestion: IngestionConfig::default(),
        }
    }
}

/// Maximum rate of requests to this node, except for health checks. Further requests are rejected with status 429, and
/// `Retry-After` has the number of seconds until the next one is accepted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct RateLimitConfig {
    /// Requests per second of all clients together. [default: no limit]
    pub requests_per_second: Option<NonZeroU32>,
    /// Requests per second of each client. A client is an IP address, or a network of 64 bits with IPv6. Clients behind
    /// a proxy share its address. [default: no limit]
    pub client_requests_per_second: Option<NonZeroU32>,
    /// Size of a burst, as a duration at the allowed rate. With `2s` and 100 requests per second, 200 requests can
    /// arrive at once. Higher values accept larger bursts. Lower values spread requests more evenly.
    #[serde(with = "duration")]
    pub burst: Duration,
}

impl Default for RateLimitConfig {
    fn default() -> Self {
        Self { requests_per_second: None, client_requests_per_second: None, burst: Duration::from_secs(1) }
    }
}

/// A Kafka cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaClusterConfig {
    /// Name of the cluster in the sources of subscriptions.
    pub name: String,
    /// Addresses of brokers, as `host:port`.
    pub brokers: Vec<String>,
    /// Further client properties, with their names in librdkafka.
    #[serde(flatten)]
    pub properties: BTreeMap<String, String>,
}

/// Transfer of Kafka records to partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct IngestionConfig {
    /// Maximum size of the records of a subscription that were read but not yet accepted. Higher
    /// values keep reading during a change of leader. Lower values save memory.
    pub inflight_memory_budget: ByteCount,
    /// Maximum size of a batch of records for one partition. Higher values increase throughput.
    /// Lower values reduce latency.
    pub request_batch_size: ByteCount,
}

impl Default for IngestionConfig {
    fn default() -> Self {
        Self { inflight_memory_budget: ByteCount::mib(4), request_batch_size: ByteCount::kib(256) }
    }
}

/// The admin API, on nodes with the role `admin`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct AdminConfig {
    /// Where to listen. [default: `listen-mode` of the node]
    pub listen_mode: Option<ListenMode>,
    /// IP address to bind to. [default: `bind-ip` of the node]
    #[serde(with = "ip_option", skip_serializing_if = "Option::is_none")]
    pub bind_ip: Option<IpAddr>,
    /// Port to bind to. 0 selects a free port.
    pub bind_port: u16,
    /// Address and port to bind to. Overrides `bind-ip` and `bind-port`.
    pub bind_address: Option<SocketAddr>,
    /// URL of this admin API for operators, shown in listings. [default: derived from the address
    /// of the node]
    pub advertised_address: Option<String>,
    /// Maximum number of concurrent requests. Further requests are rejected with status 429.
    /// [default: no limit]
    pub concurrent_api_requests_limit: Option<NonZeroU32>,
    /// Rejects clients without a certificate of the cluster, except for health checks. `tls.mode` must be `required`.
    pub require_client_certificate: bool,
    /// Further host names under which browsers can use the admin API and the web UI, such as that of a proxy. IP
    /// addresses, internal names such as `localhost`, and the advertised addresses always work. Other names are
    /// rejected, because a website could point its own name at this node (DNS rebinding). The names also apply to
    /// browsers that reach the ingress on this machine without a proxy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_hosts: Vec<String>,
    /// Headers that distinguish deployments with the same URL. A deployment does not replace
    /// another one if the value of one of these headers differs.
    pub deployment_routing_headers: Vec<String>,
    /// Disables the web UI at `/ui/`.
    pub disable_web_ui: bool,
    /// SQL queries.
    pub query_engine: QueryEngineConfig,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            listen_mode: None,
            bind_ip: None,
            bind_port: 9070,
            bind_address: None,
            advertised_address: None,
            concurrent_api_requests_limit: None,
            require_client_certificate: false,
            allowed_hosts: Vec::new(),
            deployment_routing_headers: Vec::new(),
            disable_web_ui: false,
            query_engine: QueryEngineConfig::default(),
        }
    }
}

/// Metrics for Prometheus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct MetricsConfig {
    /// Address and port of an additional port that serves only `/metrics`, such as
    /// `127.0.0.1:9095`. [default: no additional port]
    pub bind_address: Option<SocketAddr>,
}

impl MetricsConfig {
    /// Whether all options of the section are unset.
    pub(crate) const fn is_unset(&self) -> bool {
        self.bind_address.is_none()
    }
}

/// SQL queries with `/query` and `abidectl sql`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct QueryEngineConfig {
    /// Memory for all queries of this node. A query that needs more fails.
    /// The default depends on the memory and the cores of the node.
    pub memory_size: ByteCount,
    /// Number of threads that run queries, and number of partitions that a query reads
    /// concurrently. Higher values speed up queries. Lower values leave more CPU to invocations.
    /// [default: number of CPU cores]
    pub query_parallelism: Option<NonZeroU32>,
    /// Directory for sorts that do not fit into memory. [default: unset, such queries fail]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tmp_dir: Option<PathBuf>,
    /// Maximum duration of a query.
    #[serde(with = "duration")]
    pub timeout: Duration,
    /// Maximum number of concurrent queries. Further queries are rejected with status 429.
    pub concurrent_queries_limit: NonZeroU32,
}

impl Default for QueryEngineConfig {
    fn default() -> Self {
        Self {
            memory_size: ByteCount::mib(1024),
            query_parallelism: None,
            tmp_dir: None,
            timeout: Duration::from_secs(60),
            concurrent_queries_limit: NonZeroU32::new(32).expect("not zero"),
        }
    }
}

/// The port for *runners*, which are processes of services that connect to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct DialInConfig {
    /// IP address to bind to. Any other than a loopback address needs a `tls.mode`. [default: `bind-ip` of the node]
    #[serde(with = "ip_option", skip_serializing_if = "Option::is_none")]
    pub bind_ip: Option<IpAddr>,
    /// Port to bind to. 0 selects a free port. [default: unset, the node accepts no runners]
    pub bind_port: Option<u16>,
    /// The `host:port` at which runners reach this port, or a TCP load balancer before it. Connect keys contain it.
    /// [default: derived from the address of the node]
    pub advertised_address: Option<String>,
}

impl DialInConfig {
    pub(crate) fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}
