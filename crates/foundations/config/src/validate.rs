//! Valid ranges of values and relations between options.

use std::fmt::Display;
use std::num::NonZeroU32;
use std::time::Duration;

use abide_input::network::Network;
use abide_input::origin::OriginPattern;
use abide_input::{address, duration};
use abide_types::credentials::{has_user, masked_address, masked_text};

use crate::root::Config;
use crate::text::ByteCount;
use crate::tls::{AccessMode, TlsMode};

/// A value that is out of range or conflicts with another option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {value} for `{key}`: {hint}")]
pub struct InvalidValue {
    /// The key, including its section.
    pub key: &'static str,
    /// The rejected value, without credentials.
    pub value: String,
    /// How to correct it.
    pub hint: String,
}

/// Returns an error unless `valid` is true.
fn check(valid: bool, key: &'static str, value: impl Display, hint: impl Into<String>) -> Result<(), InvalidValue> {
    if valid {
        return Ok(());
    }
    let value = value.to_string();
    // Without a colon, a value with an `@` is more likely a name than an address.
    let value = if value.contains(':') { masked_address(&value) } else { value };
    Err(InvalidValue { key, value, hint: masked_text(&hint.into()).into_owned() })
}

/// Shorter intervals would keep a core busy.
const INTERVAL_MIN: Duration = Duration::from_millis(5);
/// RocksDB does not work with less memory.
pub(crate) const DATABASE_MEMORY_MIN: ByteCount = ByteCount::mib(64);
/// RocksDB does not accept a lower limit on open files.
pub(crate) const DATABASE_FILES_MIN: u32 = 20;
/// More threads or shards are a mistake, and could exhaust the memory at the start.
const PARALLELISM_MAX: u32 = 1024;

impl Config {
    /// Checks all values. [`Config::load`] calls this; call it again after changing fields.
    ///
    /// # Errors
    /// The first invalid value.
    pub fn validate(&self) -> Result<(), InvalidValue> {
        self.validate_node()?;
        self.validate_addresses()?;
        self.validate_invocations()?;
        self.validate_networking()?;
        self.validate_tls()?;
        self.validate_metadata()?;
        self.validate_sizing()?;
        self.validate_storage()?;
        self.validate_worker()?;
        self.validate_snapshots()
    }

    fn validate_node(&self) -> Result<(), InvalidValue> {
        check(!self.roles.is_empty(), "roles", "[]", "specify at least one role")?;
        for (key, name) in [("node-name", &self.node_name), ("cluster-name", &self.cluster_name)] {
            // The name is used for a directory and as a metrics label.
            let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let valid = (1..=253).contains(&name.len()) && name.chars().all(allowed);
            check(
                valid && !name.starts_with('.'),
                key,
                format!("'{name}'"),
                "use letters, digits, '-', '_' and '.', and do not start with '.'",
            )?;
        }
        let levels: Vec<_> = self.location.split('.').collect();
        check(
            self.location.is_empty() || levels.len() <= 2 && levels.iter().all(|level| !level.is_empty()),
            "location",
            format!("'{}'", self.location),
            "use the format `region` or `region.zone`",
        )?;
        check(self.default_num_partitions > 0, "default-num-partitions", 0, "use 1 to 65535")
    }

    fn validate_addresses(&self) -> Result<(), InvalidValue> {
        if let Some(text) = &self.advertised_address {
            check_parsed("advertised-address", text, address::node_address(text))?;
        }
        for text in &self.metadata_client.addresses {
            check_parsed("metadata-client.addresses", text, address::node_address(text))?;
        }
        for text in self.trusted_networks.iter().flatten() {
            check_parsed("trusted-networks", text, text.parse::<Network>())?;
        }
        for text in &self.ingress.allowed_origins {
            check_parsed("ingress.allowed-origins", text, text.parse::<OriginPattern>())?;
        }
        let node = self.node_bind();
        let ingress = self.ingress_bind();
        let admin = self.admin_bind();
        let mut pairs = vec![
            ("ingress.bind-port", ingress, "bind-port", node),
            ("admin.bind-port", admin, "bind-port", node),
            ("admin.bind-port", admin, "ingress.bind-port", ingress),
        ];
        let mut others = vec![("bind-port", node), ("ingress.bind-port", ingress), ("admin.bind-port", admin)];
        for (key, optional) in
            [("metrics.bind-address", self.metrics.bind_address), ("dial-in.bind-port", self.dial_in_bind())]
        {
            let Some(address) = optional else { continue };
            pairs.extend(others.iter().map(|(other_key, other)| (key, address, *other_key, *other)));
            others.push((key, address));
        }
        for (key, address, other_key, other) in pairs {
            let same_ip = address.ip() == other.ip() || address.ip().is_unspecified() || other.ip().is_unspecified();
            check(
                address.port() == 0 || address.port() != other.port() || !same_ip,
                key,
                address.port(),
                format!("`{other_key}` uses the same port"),
            )?;
        }
        self.validate_dial_in()
    }

    fn validate_dial_in(&self) -> Result<(), InvalidValue> {
        if let Some(text) = &self.dial_in.advertised_address {
            const KEY: &str = "dial-in.advertised-address";
            check(self.dial_in.bind_port.is_some(), KEY, text, "also set `dial-in.bind-port`")?;
            let url = address::url(text).ok();
            let is_valid =
                url.is_some_and(|url| url.port().is_some() && url.path_and_query().is_none_or(|path| path == "/"));
            check(is_valid, KEY, text, "use the format host:port, such as tunnel.example.com:443")?;
        }
        let Some(ip) = self.dial_in_bind().map(|address| address.ip()) else {
            return Ok(());
        };
        let advice =
            "runners send their tokens to this port, so set `tls.mode`, or use a loopback address such as 127.0.0.1";
        check(ip.is_loopback() || self.tls.mode != TlsMode::Off, "dial-in.bind-ip", ip, advice)
    }

    fn validate_invocations(&self) -> Result<(), InvalidValue> {
        let policy = &self.default_retry_policy;
        let factor = policy.exponentiation_factor;
        check(
            factor.is_finite() && factor >= 1.0,
            "default-retry-policy.exponentiation-factor",
            factor,
            "use 1.0 or more",
        )?;
        at_least("default-retry-policy.initial-interval", policy.initial_interval, Duration::from_millis(1))?;
        ordered(
            "default-retry-policy.initial-interval",
            policy.initial_interval,
            "default-retry-policy.max-interval",
            policy.max_interval,
        )?;
        check(
            policy.max_attempts != Some(0),
            "default-retry-policy.max-attempts",
            0,
            "use 1 or more, or \"unlimited\"",
        )?;
        check(
            self.max_retry_policy_max_attempts != Some(0),
            "max-retry-policy-max-attempts",
            0,
            "use 1 or more, or remove the option",
        )
    }

    fn validate_tls(&self) -> Result<(), InvalidValue> {
        let tls = &self.tls;
        let is_on = tls.mode != TlsMode::Off;
        for (key, file) in [
            ("tls.certificate-file", &tls.certificate_file),
            ("tls.key-file", &tls.key_file),
            ("tls.authority-file", &tls.authority_file),
        ] {
            let hint = "set the file, or set `tls.mode` to \"off\"";
            check(!is_on || file.is_some(), key, "unset", hint)?;
        }
        check(
            self.access.mode != AccessMode::Required || tls.mode == TlsMode::Required,
            "access.mode",
            "\"required\"",
            "set `tls.mode` to \"required\", because clients send their tokens with each request",
        )?;
        check(
            !self.admin.require_client_certificate || tls.mode == TlsMode::Required,
            "admin.require-client-certificate",
            true,
            "set `tls.mode` to \"required\"",
        )
    }

    fn validate_networking(&self) -> Result<(), InvalidValue> {
        let networking = &self.networking;
        at_least("networking.heartbeat-interval", networking.heartbeat_interval, INTERVAL_MIN)?;
        at_least(
            "networking.failure-timeout",
            networking.failure_timeout,
            // With a factor of two, one late heartbeat would cause a failover.
            networking.heartbeat_interval.saturating_mul(3),
        )?;
        for (key, timeout) in [
            ("networking.connect-timeout", networking.connect_timeout),
            ("networking.handshake-timeout", networking.handshake_timeout),
            ("networking.max-reconnect-interval", networking.max_reconnect_interval),
        ] {
            at_least(key, timeout, Duration::from_millis(10))?;
        }
        size_between(
            "networking.message-size-limit",
            networking.message_size_limit,
            ByteCount::kib(64),
            ByteCount::mib(1024),
        )?;
        size_between(
            "networking.send-queue-size",
            networking.send_queue_size,
            networking.message_size_limit,
            ByteCount(u64::MAX),
        )?;
        // A batch contains either one record of any size, or several records up to this size.
        size_between(
            "ingress.ingestion.request-batch-size",
            self.ingress.ingestion.request_batch_size,
            ByteCount::kib(1),
            networking.message_size_limit,
        )?;
        let node_wide = networking.message_size_limit;
        for (key, limit) in [
            ("ingress.request-size-limit", self.ingress.request_size_limit),
            ("worker.invoker.message-size-limit", self.worker.invoker.message_size_limit),
        ] {
            let limit = limit.unwrap_or(node_wide);
            check(
                limit <= node_wide,
                key,
                limit,
                format!("use at most `networking.message-size-limit` ({node_wide})"),
            )?;
        }
        Ok(())
    }

    fn validate_metadata(&self) -> Result<(), InvalidValue> {
        let server = &self.metadata_server;
        at_least("metadata-server.heartbeat-interval", server.heartbeat_interval, INTERVAL_MIN)?;
        at_least(
            "metadata-server.min-election-timeout",
            server.min_election_timeout,
            server.heartbeat_interval.saturating_mul(2),
        )?;
        check(
            server.min_election_timeout < server.max_election_timeout,
            "metadata-server.max-election-timeout",
            duration::format(server.max_election_timeout),
            format!(
                "use more than `metadata-server.min-election-timeout` ({})",
                duration::format(server.min_election_timeout)
            ),
        )?;
        check(
            server.max_voters % 2 == 1,
            "metadata-server.max-voters",
            server.max_voters,
            "use an odd number, because an even one does not survive more failures",
        )?;
        check(server.log_trim_threshold > 0, "metadata-server.log-trim-threshold", 0, "use 1 or more")?;
        let client = &self.metadata_client;
        at_least("metadata-client.connect-timeout", client.connect_timeout, Duration::from_millis(10))?;
        at_least("metadata-client.request-timeout", client.request_timeout, Duration::from_millis(100))
    }

    fn validate_sizing(&self) -> Result<(), InvalidValue> {
        let storage = &self.worker.storage;
        let log = &self.log_server;
        let parallel = |key, value: Option<NonZeroU32>, min: u32| {
            let Some(value) = value else { return Ok(()) };
            let is_valid = (min..=PARALLELISM_MAX).contains(&value.get());
            check(is_valid, key, value, format!("use {min} to {PARALLELISM_MAX}"))
        };
        parallel("cpu-limit", self.cpu_limit, 1)?;
        parallel("cpu-request", self.cpu_request, 1)?;
        parallel("ingress.partitions-per-turn", self.ingress.partitions_per_turn, 1)?;
        parallel("log-server.reader-threads", log.reader_threads, 1)?;
        parallel("worker.storage.spill-threads", storage.spill_threads, 1)?;
        // RocksDB needs one for flushes and one for compactions.
        parallel("worker.storage.rocksdb-max-background-jobs", storage.rocksdb_max_background_jobs, 2)?;
        parallel("worker.storage.rocksdb-max-sub-compactions", storage.rocksdb_max_sub_compactions, 1)?;
        parallel("worker.storage.rocksdb-cache-shards", storage.rocksdb_cache_shards, 1)?;
        let files = |key, value: Option<NonZeroU32>| {
            let Some(value) = value else { return Ok(()) };
            let is_valid = value.get() >= DATABASE_FILES_MIN;
            check(is_valid, key, value, format!("use at least {DATABASE_FILES_MIN}"))
        };
        files("worker.storage.rocksdb-max-open-files", storage.rocksdb_max_open_files)?;
        files("log-server.rocksdb-max-open-files", log.rocksdb_max_open_files)
    }

    fn validate_storage(&self) -> Result<(), InvalidValue> {
        size_between(
            "rocksdb-total-memory-size",
            self.rocksdb_total_memory_size,
            DATABASE_MEMORY_MIN,
            ByteCount(u64::MAX),
        )?;
        let ratios = [
            ("worker.storage.rocksdb-memory-ratio", self.worker.storage.rocksdb_memory_ratio),
            ("log-server.rocksdb-memory-ratio", self.log_server.rocksdb_memory_ratio),
            ("metadata-server.rocksdb-memory-ratio", self.metadata_server.rocksdb_memory_ratio),
        ];
        for (key, ratio) in ratios {
            check(ratio > 0.0 && ratio <= 1.0, key, ratio, "use more than 0 and at most 1")?;
        }
        let sum: f64 = ratios.iter().map(|(_, ratio)| ratio).sum();
        check(
            sum <= 1.0 + 1e-9,
            "worker.storage.rocksdb-memory-ratio",
            self.worker.storage.rocksdb_memory_ratio,
            format!("the ratios of worker, log-server and metadata-server add up to {sum}; use at most 1"),
        )?;
        size_between(
            "log-server.write-batch-size",
            self.log_server.write_batch_size,
            ByteCount::kib(64),
            ByteCount::mib(1024),
        )?;
        let storage = &self.worker.storage;
        check(
            storage.spill_after_size <= storage.flush_after_size,
            "worker.storage.spill-after-size",
            storage.spill_after_size,
            format!("use at most `worker.storage.flush-after-size` ({})", storage.flush_after_size),
        )?;
        at_least("worker.storage.flush-interval", storage.flush_interval, Duration::from_secs(1))
    }

    fn validate_snapshots(&self) -> Result<(), InvalidValue> {
        let worker = &self.worker;
        at_least("worker.trim-check-interval", worker.trim_check_interval, Duration::from_millis(10))?;
        let snapshots = &worker.snapshots;
        if let Some(url) = &snapshots.destination {
            check(
                is_snapshot_url(url),
                "worker.snapshots.destination",
                format!("'{url}'"),
                "use s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY",
            )?;
            check(!has_user(url), "worker.snapshots.destination", format!("'{url}'"), address::USER_IN_STORE)?;
        }
        let schedules = [
            snapshots
                .snapshot_interval
                .map(|interval| ("worker.snapshots.snapshot-interval", duration::format(interval))),
            snapshots
                .snapshot_interval_num_records
                .map(|records| ("worker.snapshots.snapshot-interval-num-records", records.to_string())),
        ];
        for (key, value) in schedules.into_iter().flatten() {
            check(snapshots.destination.is_some(), key, value, "set `worker.snapshots.destination` as well")?;
        }
        if let Some(interval) = snapshots.snapshot_interval {
            at_least("worker.snapshots.snapshot-interval", interval, Duration::from_millis(100))?;
        }
        if let Some(mode) = worker.durability_mode {
            check(
                snapshots.destination.is_some() || !mode.wants_snapshots(),
                "worker.durability-mode",
                mode.name(),
                "set `worker.snapshots.destination` as well, or use replica-set-only",
            )?;
        }
        let retry = &snapshots.object_store_retry_policy;
        check(
            retry.exponentiation_factor.is_finite() && retry.exponentiation_factor >= 1.0,
            "worker.snapshots.object-store-retry-policy.exponentiation-factor",
            retry.exponentiation_factor,
            "use 1.0 or more",
        )?;
        ordered(
            "worker.snapshots.object-store-retry-policy.initial-interval",
            retry.initial_interval,
            "worker.snapshots.object-store-retry-policy.max-interval",
            retry.max_interval,
        )
    }

    fn validate_worker(&self) -> Result<(), InvalidValue> {
        at_least("worker.instance-lease", self.worker.instance_lease, Duration::from_secs(1))?;
        at_least("worker.cleanup-interval", self.worker.cleanup_interval, Duration::from_secs(1))?;
        at_least("worker.replacement-delay", self.worker.replacement_delay, Duration::from_secs(1))?;
        // Each trim writes a small record, which must not cause the next one.
        size_between("worker.min-trim-size", self.worker.min_trim_size, ByteCount::kib(64), ByteCount(u64::MAX))?;
        // With less, a piece of a copy could wait for its turn until its request times out.
        size_between(
            "worker.copy-bandwidth-limit",
            self.worker.copy_bandwidth_limit,
            ByteCount(u64::from(self.worker.concurrent_copies_limit.get()) * (256 << 10)),
            ByteCount(u64::MAX),
        )?;
        let invoker = &self.worker.invoker;
        check(
            invoker.per_invocation_memory_limit <= invoker.memory_limit,
            "worker.invoker.per-invocation-memory-limit",
            invoker.per_invocation_memory_limit,
            format!("use at most `worker.invoker.memory-limit` ({})", invoker.memory_limit),
        )?;
        check(invoker.max_awaited_future_depth > 0, "worker.invoker.max-awaited-future-depth", 0, "use 1 or more")?;
        at_least("worker.invoker.connect-timeout", invoker.connect_timeout, Duration::from_millis(10))?;
        at_least(
            "worker.invoker.http2-keep-alive-interval",
            invoker.http2_keep_alive_interval,
            Duration::from_millis(100),
        )?;
        at_least(
            "worker.invoker.request-identity-expiration",
            invoker.request_identity_expiration,
            Duration::from_secs(1),
        )
    }
}

fn is_snapshot_url(url: &str) -> bool {
    match url.split_once("://") {
        Some(("file", path)) => path.starts_with('/'),
        Some(("s3" | "gs" | "az", bucket)) => !bucket.is_empty() && !bucket.starts_with('/'),
        _ => false,
    }
}

fn at_least(key: &'static str, value: Duration, min: Duration) -> Result<(), InvalidValue> {
    check(min <= value, key, duration::format(value), format!("use {} or more", duration::format(min)))
}

fn ordered(key: &'static str, value: Duration, other_key: &str, other: Duration) -> Result<(), InvalidValue> {
    check(
        value <= other,
        key,
        duration::format(value),
        format!("use at most `{other_key}` ({})", duration::format(other)),
    )
}

fn size_between(key: &'static str, value: ByteCount, min: ByteCount, max: ByteCount) -> Result<(), InvalidValue> {
    check(min <= value, key, value, format!("use {min} or more"))?;
    check(value <= max, key, value, format!("use {max} or less"))
}

/// Returns an error if the parser of `text` has rejected it.
fn check_parsed<T>(key: &'static str, text: &str, parsed: Result<T, impl Display>) -> Result<(), InvalidValue> {
    let hint = parsed.as_ref().err().map(ToString::to_string);
    check(parsed.is_ok(), key, format!("'{text}'"), hint.unwrap_or_default())
}
