//! Decides whether a data directory starts at the address where it has last run. Start at [`Address::is_move_to`].

use abide_config::Config;
use abide_input::address::host_of;
use serde::{Deserialize, Serialize};

/// The address of a node, as its data directory stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    /// `host:port`. The port is 0 if each start selects a free one.
    pub(crate) host_and_port: String,
    /// Whether the configuration has no `advertised-address`.
    is_derived: bool,
}

impl Address {
    /// The address of a node with this configuration. `derived_host` applies without an `advertised-address`.
    pub(crate) fn of(config: &Config, derived_host: &str) -> Self {
        match config.advertised_host_port() {
            Some(host_and_port) => Self { host_and_port, is_derived: false },
            None => Self { host_and_port: format!("{derived_host}:{}", config.node_bind().port()), is_derived: true },
        }
    }

    /// Whether a directory that has last run at this address needs a confirmation at `new`.
    ///
    /// A derived host changes without a move, for example when a container is replaced. It therefore counts only in
    /// comparison with a configured one.
    pub(crate) fn is_move_to(&self, new: &Self) -> bool {
        let compares_hosts = !self.is_derived || !new.is_derived;
        self.port() != new.port() || (compares_hosts && self.host() != new.host())
    }

    fn port(&self) -> Option<&str> {
        self.host_and_port.rsplit(':').next()
    }

    fn host(&self) -> String {
        let host = host_of(&self.host_and_port).to_ascii_lowercase();
        if host == "localhost" { "127.0.0.1".to_owned() } else { host }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(address: &str) -> Address {
        Address::of(&Config { advertised_address: Some(address.to_owned()), ..Config::default() }, "unused")
    }

    fn derived(host: &str, bind_port: u16) -> Address {
        Address::of(&Config { bind_port, ..Config::default() }, host)
    }

    #[test]
    fn another_port_or_another_configured_host_is_a_move() {
        for (one, other, is_move) in [
            (configured("node1:5122"), configured("http://node1:5122/"), false),
            (configured("node1:5122"), configured("node1:5123"), true),
            (configured("node1:5122"), configured("node2:5122"), true),
            (configured("127.0.0.1:5122"), configured("127.0.0.2:5122"), true),
            (configured("[fd00::1]:5122"), configured("[fd00::2]:5122"), true),
            (derived("3f2a9c", 5122), derived("b71e04", 5122), false),
            (derived("laptop", 5122), derived("localhost", 5122), false),
            (derived("localhost", 5122), derived("localhost", 5123), true),
            (derived("localhost", 0), derived("localhost", 0), false),
            (derived("localhost", 5122), derived("localhost", 0), true),
            (derived("node1", 5122), configured("node1:5122"), false),
            (derived("localhost", 5122), configured("127.0.0.1:5122"), false),
            (derived("localhost", 5122), configured("node1:5122"), true),
        ] {
            assert_eq!([one.is_move_to(&other), other.is_move_to(&one)], [is_move; 2], "{one:?} and {other:?}");
        }
    }
}
