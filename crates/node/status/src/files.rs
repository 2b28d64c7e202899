//! Divides the file descriptors of the process, so that connections cannot take those that storage needs.
//!
//! Each user of many descriptors has a limit, and the limits add up to less than that of the process. Start at
//! [`budget`].

use std::sync::OnceLock;

use abide_config::{ByteCount, Config};
use abide_listener::{ConnectionLimit, raise_file_limit};

/// With fewer descriptors, the minimum shares can exceed the limit.
const LIMIT_MIN: u64 = 512;
/// RocksDB does not accept a lower limit on open files.
const DATABASE_FILES_MIN: usize = 20;
/// For journals, metadata, snapshots, Kafka, the metrics port and other nodes, in addition to a share of the limit.
const RESERVED_MIN: usize = 96;
/// The highest default of `ingress.max-connections`.
const CLIENTS_MAX: usize = 65_536;
/// The available memory for each connection of a client, by default.
const MEMORY_PER_CLIENT: ByteCount = ByteCount::kib(64);

/// The shares of the file descriptors.
#[derive(Debug)]
pub struct FileBudget {
    /// The limit of the process on open files.
    pub limit: u64,
    /// Open files of the database of the partition stores.
    pub store_files: usize,
    /// Open files of the database of the log server.
    pub log_files: usize,
    /// Connections to services.
    pub services: usize,
    /// Connections to the node port.
    pub node_port: ConnectionLimit,
    /// Connections to the admin API.
    pub admin: ConnectionLimit,
    /// Connections of clients.
    pub ingress: ConnectionLimit,
}

/// The budget of this process. The first call raises its limit on open files.
pub fn budget(config: &Config) -> &'static FileBudget {
    static BUDGET: OnceLock<FileBudget> = OnceLock::new();
    BUDGET.get_or_init(|| {
        let wanted = (config.ingress.max_connections).map(|max| max.get() as usize);
        let budget = FileBudget::new(raise_file_limit(), config.memory(), wanted);
        let (limit, connections) = (budget.limit, budget.ingress.max());
        if limit < LIMIT_MIN || wanted.is_some_and(|wanted| connections < wanted) {
            tracing::warn!(
                limit,
                connections,
                "the limit on open files is too low; raise it with `ulimit -Hn` or `LimitNOFILE`"
            );
        }
        budget
    })
}

impl FileBudget {
    /// `wanted` is the configured number of connections to the ingress.
    fn new(limit: u64, memory: Option<ByteCount>, wanted: Option<usize>) -> Self {
        let files = usize::try_from(limit).unwrap_or(usize::MAX);
        let store_files = (files / 12).clamp(DATABASE_FILES_MIN, 512);
        let log_files = (files / 32).clamp(DATABASE_FILES_MIN, 1024);
        let services = (files / 5).clamp(16, 65_536);
        let node_port = (files / 16).clamp(32, 4096);
        let admin = (files / 24).clamp(24, 4096);
        let reserved = RESERVED_MIN + files / 32;
        let others = store_files + log_files + services + node_port + admin + reserved;
        let possible = ConnectionLimit::max_within(files.saturating_sub(others).max(24));
        let fitting = memory.map(|memory| ByteCount(memory.0 / MEMORY_PER_CLIENT.0).as_usize());
        let default = fitting.unwrap_or(CLIENTS_MAX).min(CLIENTS_MAX);
        let within = |descriptors| ConnectionLimit::new(ConnectionLimit::max_within(descriptors));
        Self {
            limit,
            store_files,
            log_files,
            services,
            node_port: within(node_port),
            admin: within(admin),
            ingress: ConnectionLimit::new(wanted.unwrap_or(default).min(possible)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clients(limit: u64, memory_mib: u64, wanted: Option<usize>) -> usize {
        let memory = Some(ByteCount::mib(memory_mib));
        FileBudget::new(limit, memory, wanted).ingress.max()
    }

    #[test]
    fn the_shares_leave_a_reserve_whatever_is_configured() {
        for limit in [LIMIT_MIN, 1024, 4096, 65_536, 1 << 20] {
            let budget = FileBudget::new(limit, None, Some(usize::MAX));
            let ports = budget.node_port.max() + budget.admin.max() + budget.ingress.max();
            let used = budget.store_files + budget.log_files + budget.services + ports;
            assert!(((used + RESERVED_MIN) as u64) < limit, "{budget:?}");
        }
    }

    #[test]
    fn the_number_of_clients_follows_files_and_memory() {
        assert_eq!(clients(1024, 4096, None), 417);
        assert_eq!(clients(1 << 20, 512, None), 8192);
        assert_eq!(clients(1 << 20, 16_384, None), CLIENTS_MAX);
        assert_eq!(clients(u64::MAX, 512, Some(100_000)), 100_000);
        assert_eq!(clients(1024, 4096, Some(100_000)), 417);
    }
}
