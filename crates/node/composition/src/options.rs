//! Converts the configuration tree to the options of each component.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use abide_access::jwt::{Issuer, IssuerOptions, KeySource};
use abide_access::{AccessControl, ClaimGrants, Grant, TrustedIssuer};
use abide_admin::AdminOptions;
use abide_config::{AccessMode, Config, IssuerConfig, KafkaClusterConfig, Sizing};
use abide_encryption::SecretHeaders;
use abide_ingress_http::{IngressOptions, RateOptions, Websites};
use abide_ingress_kafka::KafkaOptions;
use abide_invoker::{Identity, IdentityError, InvokerOptions, Proxy, ProxyError};
use abide_listener::Limits;
use abide_log::SequencerLimits;
use abide_log_server::{LogServerOptions, Platform};
use abide_metadata::Metadata;
use abide_node_member::Options as MemberOptions;
use abide_node_status::files;
use abide_node_status::machine::sizing;
use abide_node_status::ports::{BoundPort, Port};
use abide_node_status::state::NodeState;
use abide_partition_store::{Parallelism, StoreOptions};
use abide_processor::{DurabilityMode, ProcessorOptions, SchedulerLimits, SnapshotOptions};
use abide_query::QueryOptions;
use abide_rpc::{FabricOptions, Tcp};
use abide_schema::{Defaults, KafkaCluster, OnMaxAttempts, RetryPolicy};
use abide_snapshots::StoreSettings;
use abide_telemetry::{EndpointError, Exporting, TelemetryOptions, Tracer};
use abide_tls::Tls;
use abide_types::Timestamp;

use crate::error::NodeError;

pub(crate) fn fabric(config: &Config, tls: Option<Arc<Tls>>) -> FabricOptions {
    let networking = &config.networking;
    FabricOptions {
        heartbeat_interval: networking.heartbeat_interval,
        silence_timeout: networking.failure_timeout,
        connect_timeout: networking.connect_timeout,
        handshake_timeout: networking.handshake_timeout,
        redial_max: networking.max_reconnect_interval,
        payload_bytes_max: networking.frame_bytes_max(),
        queue_bytes_max: networking.send_queue_size.as_usize(),
        dialer: Arc::new(Tcp { tls }),
        ..FabricOptions::default()
    }
}

/// A shorter queue of the log server would reject the appends that one leader has in flight.
const LOG_QUEUE_BYTES_MIN: usize = 16 << 20;

/// The caller sets `fatal`.
pub(crate) fn log_server(config: &Config) -> LogServerOptions {
    let server = &config.log_server;
    let memory_bytes = config.log_server_memory().as_usize();
    let defaults = LogServerOptions::default();
    let sizing = sizing(config);
    let readers = NonZeroUsize::new(sizing.log_reader_threads).unwrap_or(NonZeroUsize::MIN);
    LogServerOptions {
        memory_bytes,
        queue_bytes_max: (memory_bytes / 2).clamp(LOG_QUEUE_BYTES_MIN, defaults.queue_bytes_max),
        recent_bytes_max: server.record_cache_memory_size.as_usize(),
        batch_bytes_max: server.write_batch_size.as_usize(),
        free_bytes_min: server.min_free_space.0,
        platform: Platform::system(sizing.files.log, readers),
        ..defaults
    }
}

pub(crate) fn stores(config: &Config) -> StoreOptions {
    let storage = &config.worker.storage;
    let sizing = sizing(config);
    StoreOptions {
        memory_bytes: config.partition_store_memory().as_usize(),
        spill_after_bytes: storage.spill_after_size.as_usize(),
        flush_after_bytes: storage.flush_after_size.as_usize(),
        flush_interval: storage.flush_interval,
        open_files_max: sizing.files.store,
        parallelism: Parallelism {
            spill_threads: sizing.spill_threads,
            read_ahead_threads: sizing.read_ahead_threads,
            background_jobs: sizing.background_jobs,
            sub_compactions: sizing.sub_compactions,
            cache_shards: sizing.cache_shards,
        },
        expected_partitions: config.default_num_partitions,
        simulation: None,
    }
}

pub(crate) fn processors(config: &Config) -> ProcessorOptions {
    let worker = &config.worker;
    let limits = SequencerLimits::default();
    // Each leader has such a window, so it shrinks with the memory for recent records.
    let window = config.log_server.record_cache_memory_size.as_usize() / 4;
    ProcessorOptions {
        sequencer: SequencerLimits {
            window_bytes_max: window.clamp(limits.append_bytes_max, limits.window_bytes_max),
            ..limits
        },
        eager_state_bytes_max: worker.invoker.eager_state_size_limit.as_usize(),
        eager_state: !worker.invoker.disable_eager_state,
        timers_in_memory_max: worker.num_timers_in_memory_limit.get() as usize,
        scheduler: scheduler(config),
        cleanup_interval: worker.cleanup_interval,
        copies_max: worker.concurrent_copies_limit.get() as usize,
        copy_bytes_per_second: worker.copy_bandwidth_limit.0,
        message_bytes_max: config.networking.frame_bytes_max(),
        client_results_bytes_max: config.ingress.memory_limit.as_usize(),
        peer_results_bytes_max: sizing(config).budgets.peer_results.as_usize(),
        large_records_bytes_max: config.log_server.record_cache_memory_size.as_usize(),
        ..ProcessorOptions::default()
    }
}

fn scheduler(config: &Config) -> SchedulerLimits {
    let invoker = &config.worker.invoker;
    let mut limits =
        SchedulerLimits { failing_retries_rate: invoker.failing_retries_per_second, ..SchedulerLimits::default() };
    if let Some(limit) = invoker.waiting_calls_limit {
        limits.calls_min = limit.get() as usize;
        limits.call_wait_max = Duration::from_secs(1);
    }
    limits
}

/// The default of `worker.snapshots.snapshot-interval`.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Snapshots are assembled in `<node>/exports`, which is on the same disk as the partition stores.
pub(crate) fn snapshots(config: &Config) -> SnapshotOptions {
    let worker = &config.worker;
    let snapshots = &config.worker.snapshots;
    let retry = &snapshots.object_store_retry_policy;
    let default = match snapshots.destination {
        Some(_) => abide_config::DurabilityMode::Balanced,
        None => abide_config::DurabilityMode::ReplicaSetOnly,
    };
    // Trimming waits for snapshots, so a destination needs a schedule.
    let needs_interval = snapshots.destination.is_some() && snapshots.snapshot_interval_num_records.is_none();
    let default_interval = needs_interval.then_some(SNAPSHOT_INTERVAL);
    let defaults = SnapshotOptions::default();
    SnapshotOptions {
        destination: snapshots.destination.clone(),
        store: StoreSettings {
            aws_region: snapshots.aws_region.clone(),
            aws_endpoint_url: snapshots.aws_endpoint_url.clone(),
            aws_access_key_id: snapshots.aws_access_key_id.clone(),
            aws_secret_access_key: snapshots.aws_secret_access_key.clone(),
            aws_session_token: snapshots.aws_session_token.clone(),
            aws_allow_http: snapshots.aws_allow_http,
            retry: abide_snapshots::RetryPolicy {
                initial_interval: retry.initial_interval,
                factor: retry.exponentiation_factor,
                max_interval: retry.max_interval,
                max_attempts: retry.max_attempts as usize,
            },
        },
        interval: snapshots.snapshot_interval.or(default_interval),
        records: snapshots.snapshot_interval_num_records.map(Into::into),
        num_retained: snapshots.num_retained.map_or(defaults.num_retained, |count| count.get() as usize),
        cleanup: snapshots.enable_cleanup.unwrap_or(defaults.cleanup),
        concurrent_max: snapshots
            .export_concurrency_limit
            .map_or(defaults.concurrent_max, |limit| limit.get() as usize),
        staging: config.node_dir().join("exports"),
        durability: match worker.durability_mode.unwrap_or(default) {
            abide_config::DurabilityMode::Balanced => DurabilityMode::Balanced,
            abide_config::DurabilityMode::ReplicaSetOnly => DurabilityMode::ReplicaSetOnly,
            abide_config::DurabilityMode::SnapshotOnly => DurabilityMode::SnapshotOnly,
            abide_config::DurabilityMode::SnapshotAndReplicaSet => DurabilityMode::SnapshotAndReplicaSet,
            abide_config::DurabilityMode::None => DurabilityMode::None,
        },
        trim_delay: worker.trim_delay_interval,
        check_interval: worker.trim_check_interval,
        trim_records_min: worker.min_trim_records.get().into(),
        trim_bytes_min: worker.min_trim_size.0,
    }
}

/// # Errors
/// The options of the invoker are invalid.
pub(crate) fn member(config: &Config, tls: Option<Arc<Tls>>, tracer: &Tracer) -> Result<MemberOptions, NodeError> {
    Ok(MemberOptions {
        fabric: fabric(config, tls),
        invoker: InvokerOptions { tracer: tracer.clone(), ..invoker(config)? },
        processor: ProcessorOptions { tracer: tracer.clone(), ..processors(config) },
        schema_defaults: schema_defaults(config),
        supports: abide_node_member::supports(),
        log_transport: |fabric| fabric.clone(),
        attempts: Box::new(|invoker| invoker),
        contact: |invoker, request| Box::pin(async move { invoker.discover(&request).await.map(drop) }),
    })
}

pub(crate) fn rate(config: &Config) -> RateOptions {
    let limit = &config.ingress.rate_limit;
    RateOptions { total: limit.requests_per_second, per_client: limit.client_requests_per_second, burst: limit.burst }
}

pub(crate) fn ingress(config: &Config) -> IngressOptions {
    let ingress = &config.ingress;
    IngressOptions {
        request_bytes_max: config.ingress_request_bytes_max().as_usize(),
        concurrent_requests_max: ingress
            .concurrent_api_requests_limit
            .and_then(|limit| NonZeroUsize::try_from(limit).ok()),
        http2_streams_max: ingress.http2_max_concurrent_streams,
        instance_lease: config.worker.instance_lease,
        // A low limit on connections, or on files, says nothing about memory.
        waiting_streams_max: Sizing::of(sizing(config).machine).files.clients.max(sizing(config).files.clients),
        turn_width: NonZeroUsize::new(sizing(config).turn_width).unwrap_or(NonZeroUsize::MIN),
        connections: Limits { connections: files::budget(config).ingress.clone(), ..Limits::default() },
        drain: ingress.drain_timeout,
        stream_ttl_max: ingress.max_stream_ttl,
        ..IngressOptions::default()
    }
}

pub(crate) fn websites(state: &NodeState, metadata: Metadata, own_addresses: &[std::net::IpAddr]) -> Websites {
    let NodeState { config, ports, .. } = state;
    let allowed = config.ingress.allowed_origins.iter();
    let web_uis = move || metadata.view().nodes.members().filter_map(|(_, node)| node.admin_address.clone()).collect();
    let mut hosts = hosts(&config.admin.allowed_hosts, ports);
    // The web UI calls the advertised address of the ingress, also if it was opened by an IP address.
    hosts.extend(own_addresses.iter().map(ToString::to_string));
    Websites {
        allowed: allowed.map(|text| text.parse().expect("the configuration is valid")).collect(),
        hosts,
        web_uis: Arc::new(web_uis),
        port: ports.iter().find(|bound| bound.port == Port::Ingress).map(|bound| bound.address.port()),
    }
}

/// Access control without the tokens of the cluster, which come from the metadata.
pub(crate) fn access(config: &Config) -> Result<AccessControl, NodeError> {
    let mode = match config.access.mode {
        AccessMode::Off => abide_access::Mode::Off,
        AccessMode::Watch => abide_access::Mode::Watch,
        AccessMode::Required => abide_access::Mode::Required,
    };
    let issuers = config.access.issuers.iter().map(trusted_issuer);
    let issuers = issuers.collect::<Result<Vec<_>, NodeError>>()?;
    Ok(AccessControl::new(mode).with_issuers(issuers))
}

fn trusted_issuer(config: &IssuerConfig) -> Result<TrustedIssuer, NodeError> {
    let mut by_value = BTreeMap::new();
    for (value, texts) in &config.grants {
        let grants = texts.iter().map(|text| text.parse::<Grant>());
        let grants: Vec<Grant> = grants.collect::<Result<_, _>>()?;
        by_value.insert(value.clone(), grants);
    }
    Ok(TrustedIssuer {
        issuer: Issuer::new(IssuerOptions {
            issuer: config.issuer.clone(),
            audience: config.audience.clone(),
            keys: match &config.keys {
                None => KeySource::Discovery,
                Some(url) if url.contains("://") => KeySource::Url(url.clone()),
                Some(path) => KeySource::File(path.into()),
            },
            access: abide_access::jwt::KeyAccess {
                authority_file: config.authority_file.clone(),
                token_file: config.token_file.clone(),
            },
        })?,
        grants: ClaimGrants { claim: config.claim.clone(), by_value },
    })
}

pub(crate) fn admin(config: &Config, ports: &[BoundPort]) -> AdminOptions {
    let ingress = ports.iter().find(|bound| bound.port == Port::Ingress);
    let own = ports.iter().find(|bound| bound.port == Port::Admin);
    let admin = &config.admin;
    AdminOptions {
        advertised_url: own.map(|bound| bound.advertised.trim_end_matches('/').to_owned()).unwrap_or_default(),
        deployment_routing_headers: admin
            .deployment_routing_headers
            .iter()
            .map(|name| name.to_ascii_lowercase())
            .collect(),
        concurrent_requests_max: admin
            .concurrent_api_requests_limit
            .and_then(|limit| NonZeroUsize::try_from(limit).ok()),
        ingress_endpoint: ingress.map(|bound| with_path(&bound.advertised)),
        web_ui: !admin.disable_web_ui,
        hosts: hosts(&admin.allowed_hosts, ports),
        require_certificate: admin.require_client_certificate,
        connections: files::budget(config).admin.clone(),
        state_value_bytes_max: config.invoker_message_bytes_max().as_usize(),
        value_reads_bytes_max: abide_config::Budgets::VALUE_READS.as_usize(),
        drain: ADMIN_DRAIN,
    }
}

/// The allowed host names and those of the advertised addresses.
fn hosts(allowed: &[String], ports: &[BoundPort]) -> Vec<String> {
    let advertised = ports.iter().filter_map(|bound| {
        let url: http::Uri = bound.advertised.parse().ok()?;
        Some(url.host()?.to_owned())
    });
    allowed.iter().cloned().chain(advertised).collect()
}

/// Adds the path `/` to a URL without a path.
fn with_path(url: &str) -> String {
    let host = url.split_once("://").map_or(url, |(_, rest)| rest);
    if host.contains('/') { url.to_owned() } else { format!("{url}/") }
}

pub(crate) fn queries(config: &Config) -> QueryOptions {
    let engine = &config.admin.query_engine;
    QueryOptions {
        memory_bytes: engine.memory_size.as_usize(),
        parallelism: sizing(config).query_threads,
        spill_dir: engine.tmp_dir.clone(),
        timeout: engine.timeout,
        concurrent_max: engine.concurrent_queries_limit.get() as usize,
    }
}

/// Time that running requests to the admin API have when the node stops.
const ADMIN_DRAIN: Duration = Duration::from_secs(1);

/// The tracer, and the task that exports its spans if an endpoint is configured.
pub(crate) fn tracing(config: &Config) -> Result<(Tracer, Option<Exporting>), EndpointError> {
    let services = config.tracing_services_endpoint.as_deref();
    let Some(endpoint) = services.or(config.tracing_endpoint.as_deref()) else {
        return Ok((Tracer::off(), None));
    };
    let headers = config.tracing_headers.clone();
    let (tracer, exporting) = abide_telemetry::start(TelemetryOptions {
        endpoint: endpoint.parse()?,
        headers: headers.into_iter().collect(),
        instance: format!("{}/{}", config.cluster_name, config.node_name),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    })?;
    tracing::info!(endpoint, "exporting spans of invocations");
    Ok((tracer, Some(exporting)))
}

/// Added to the configured maximum of a value, because a message also holds a header, an id and a name.
const MESSAGE_OVERHEAD: usize = 256 * 1024 - 1;

/// The key that signs requests to services, if one is configured.
fn identity(config: &Config) -> Result<Option<Identity>, IdentityError> {
    let invoker = &config.worker.invoker;
    let path = invoker.request_identity_private_key_pem_file.as_deref();
    path.map(|path| Identity::load(path, invoker.request_identity_expiration)).transpose()
}

/// The proxy for requests to services, if one is configured.
fn proxy(config: &Config) -> Result<Option<Arc<Proxy>>, ProxyError> {
    let invoker = &config.worker.invoker;
    let uri = invoker.http_proxy.as_deref().filter(|uri| !uri.trim().is_empty());
    let proxy = uri.map(|uri| Proxy::new(uri, &invoker.no_proxy));
    Ok(proxy.transpose()?.map(Arc::new))
}

/// # Errors
/// The signing key cannot be read, or the proxy's URL is invalid.
pub(crate) fn invoker(config: &Config) -> Result<InvokerOptions, NodeError> {
    let invoker = &config.worker.invoker;
    let mut headers: Vec<(String, String)> = vec![("x-restate-cluster-name".to_owned(), config.cluster_name.clone())];
    for (name, value) in &invoker.additional_request_headers {
        headers.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
        headers.push((name.clone(), value.clone()));
    }
    let sockets_max = sizing(config).files.services;
    Ok(InvokerOptions {
        sockets_max,
        // One deployment must not take all of them.
        connections_max: sockets_max / 2,
        concurrency_max: invoker.concurrent_invocations_limit.get() as usize,
        memory_bytes_max: invoker.memory_limit.as_usize(),
        message_bytes_max: config.invoker_message_bytes_max().as_usize().saturating_add(MESSAGE_OVERHEAD),
        message_bytes_warn: invoker.message_size_warning.as_usize(),
        attempt_memory_bytes_max: invoker.per_invocation_memory_limit.as_usize(),
        await_depth_max: invoker.max_awaited_future_depth as usize,
        connect_timeout: invoker.connect_timeout,
        streams_per_connection_max: invoker.http2_streams_per_connection_limit.get() as usize,
        idle_timeout: invoker.http2_idle_connection_timeout,
        keep_alive_interval: invoker.http2_keep_alive_interval,
        keep_alive_timeout: invoker.http2_keep_alive_timeout,
        headers,
        identity: identity(config)?,
        proxy: proxy(config)?,
        scopes: true,
        ..InvokerOptions::default()
    })
}

pub(crate) fn schema_defaults(config: &Config) -> Defaults {
    let retry = &config.default_retry_policy;
    let invoker = &config.worker.invoker;
    Defaults {
        inactivity_timeout: invoker.inactivity_timeout,
        abort_timeout: invoker.abort_timeout,
        idempotency_retention: config.default_idempotency_retention,
        workflow_completion_retention: config.default_workflow_completion_retention,
        journal_retention: config.default_journal_retention,
        retry: RetryPolicy {
            initial: retry.initial_interval,
            factor: retry.exponentiation_factor,
            max_interval: retry.max_interval,
            max_attempts: retry.max_attempts,
            on_max_attempts: match retry.on_max_attempts {
                abide_config::OnMaxAttempts::Pause => OnMaxAttempts::Pause,
                abide_config::OnMaxAttempts::Kill => OnMaxAttempts::Kill,
            },
        },
        max_attempts_max: config.max_retry_policy_max_attempts,
        idempotency_retention_max: config.max_idempotency_retention,
        workflow_completion_retention_max: config.max_workflow_completion_retention,
        journal_retention_max: config.max_journal_retention,
        kafka_clusters: config.ingress.kafka_clusters.iter().map(kafka_cluster).collect(),
    }
}

fn kafka_cluster(config: &KafkaClusterConfig) -> (String, KafkaCluster) {
    let mut properties = config.properties.clone();
    properties.insert("metadata.broker.list".to_owned(), config.brokers.join(","));
    let cluster = KafkaCluster { name: config.name.clone(), properties, created_at: Timestamp(0) };
    (config.name.clone(), cluster)
}

pub(crate) fn kafka(config: &Config, tracer: Tracer, secret_headers: SecretHeaders) -> KafkaOptions {
    let ingestion = &config.ingress.ingestion;
    KafkaOptions {
        node_name: config.node_name.clone(),
        inflight_bytes_max: ingestion.inflight_memory_budget.as_usize(),
        memory_bytes: config.ingress.memory_limit.as_usize(),
        batch_bytes_max: ingestion.request_batch_size.as_usize(),
        secret_headers,
        tracer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_for_snapshots_always_has_a_schedule() {
        let mut config = Config::default();
        assert_eq!(snapshots(&config).interval, None);
        config.worker.snapshots.destination = Some("file:///snapshots".to_owned());
        assert_eq!(snapshots(&config).interval, Some(Duration::from_secs(600)));
        // Both conditions would have to be met.
        config.worker.snapshots.snapshot_interval_num_records = 40.try_into().ok();
        assert_eq!(snapshots(&config).interval, None);
    }
}
