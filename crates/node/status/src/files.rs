//! Limits the connections of each port to its share of the file descriptors.
//!
//! Each user of many descriptors has a [share](abide_config::FileShares), and the shares add up to less than the limit
//! of the process. Start at [`budget`].

use std::sync::OnceLock;

use abide_config::{Config, Sizing};
use abide_listener::ConnectionLimit;

use crate::machine::sizing;

/// With fewer descriptors, the minimum shares can exceed the limit.
const LIMIT_MIN: u64 = 512;

/// The connections that the file descriptors allow.
#[derive(Debug)]
pub struct FileBudget {
    /// The limit of the process on open files.
    pub limit: u64,
    /// Connections to the node port.
    pub node_port: ConnectionLimit,
    /// Connections to the admin API.
    pub admin: ConnectionLimit,
    /// Connections of clients.
    pub ingress: ConnectionLimit,
}

/// The budget of this process.
pub fn budget(config: &Config) -> &'static FileBudget {
    static BUDGET: OnceLock<FileBudget> = OnceLock::new();
    BUDGET.get_or_init(|| {
        let sizing = sizing(config);
        let budget = FileBudget::new(sizing);
        let limit = budget.limit;
        let connections = budget.ingress.max();
        let options = [
            (config.ingress.max_connections, connections),
            (config.worker.storage.rocksdb_max_open_files, sizing.files.store),
            (config.log_server.rocksdb_max_open_files, sizing.files.log),
        ];
        let is_lowered =
            options.into_iter().any(|(wanted, granted)| wanted.is_some_and(|wanted| granted < wanted.get() as usize));
        if limit < LIMIT_MIN || is_lowered {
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
    fn new(sizing: &Sizing) -> Self {
        let possible = ConnectionLimit::max_within(sizing.ingress_files());
        let within = |descriptors| ConnectionLimit::new(ConnectionLimit::max_within(descriptors));
        Self {
            limit: sizing.machine.open_files,
            node_port: within(sizing.files.node_port),
            admin: within(sizing.files.admin),
            ingress: ConnectionLimit::new(sizing.files.clients.min(possible)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use abide_config::{ByteCount, Machine};

    use super::*;

    fn clients(open_files: u64, memory_mib: u64, wanted: Option<u32>) -> usize {
        let mut config = Config::default();
        config.ingress.max_connections = wanted.and_then(NonZeroU32::new);
        let machine = Machine { cores: 2, memory: Some(ByteCount::mib(memory_mib)), open_files };
        FileBudget::new(&config.sizing(machine)).ingress.max()
    }

    #[test]
    fn the_shares_leave_a_reserve_whatever_is_configured() {
        let mut config = Config::default();
        config.ingress.max_connections = Some(NonZeroU32::MAX);
        config.worker.storage.rocksdb_max_open_files = Some(NonZeroU32::MAX);
        config.log_server.rocksdb_max_open_files = Some(NonZeroU32::MAX);
        for open_files in [LIMIT_MIN, 1024, 4096, 65_536, 1 << 20] {
            let sizing = config.sizing(Machine { cores: 128, memory: None, open_files });
            let budget = FileBudget::new(&sizing);
            let files = sizing.files;
            let ports = budget.node_port.max() + budget.admin.max() + budget.ingress.max();
            let used = files.store + files.log + files.services + ports;
            assert!(((used + files.reserved) as u64) < open_files, "{sizing:?}");
        }
    }

    #[test]
    fn the_number_of_clients_follows_files_and_memory() {
        assert_eq!(clients(1024, 4096, None), 417);
        assert_eq!(clients(1 << 20, 512, None), 8192);
        assert_eq!(clients(1 << 20, 16_384, None), 65_536);
        assert_eq!(clients(u64::MAX, 512, Some(100_000)), 100_000);
        assert_eq!(clients(1024, 4096, Some(100_000)), 417);
    }
}
