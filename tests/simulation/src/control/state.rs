//! Creates the state of a simulated process, from which the real status and operations work. Start at [`node_state`].

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use abide_config::{ByteCount, Config};
use abide_metadata::Connector;
use abide_node_status::files;
use abide_node_status::log_filter::LogFilter;
use abide_node_status::ports::{BoundPort, Port};
use abide_node_status::state::NodeState;
use tracing::subscriber::{NoSubscriber, with_default};

/// The configuration that all simulated nodes share.
pub(super) fn config() -> Config {
    let mut config =
        Config { cluster_name: "simulation".to_owned(), shutdown_timeout: Duration::from_secs(4), ..Config::default() };
    // Without this port, a node has no room for the tunnels of runners.
    config.dial_in.bind_port = Some(5123);
    config.log_server.min_free_space = ByteCount(crate::disk::FREE_BYTES_MIN);
    config
}

/// The state of a process that starts at `address`, and reaches other nodes with `connector`.
pub(super) fn node_state(config: Config, address: &str, connector: Arc<dyn Connector>) -> NodeState {
    // The first call in a program logs the size of the real machine, which must not become part of a trace.
    with_default(NoSubscriber::default(), || files::budget(&config));
    let port = BoundPort {
        port: Port::Node,
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 5122)),
        advertised: format!("http://{address}"),
    };
    let log_filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
    let config = Arc::new(config);
    let audit = Default::default();
    let mut state = NodeState::new(config, None, vec![port], log_filter, audit, "simulation");
    state.connector = connector;
    state
}
