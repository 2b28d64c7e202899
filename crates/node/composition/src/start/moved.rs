//! Keeps a data directory from serving at a new address until an operator confirms the move. Start at
//! [`former_address`].
//!
//! A copy has the identity and the work of its original. It would call the same services, delete the original's snapshots,
//! and take the original's place in its cluster. Nothing in the directory tells a copy from a move.

use std::sync::Arc;

use abide_config::Config;
use abide_node_status::address_change::AddressChange;
use abide_node_status::joining;
use abide_node_status::state::NodeState;
use abide_types::error_chain;
use tokio::sync::watch;

use crate::listen::listeners::advertised_host;
use crate::storage::address::Address;
use crate::storage::data_dir::{self, DataDirError};

/// Where the directory has last run, if this start needs a confirmation.
pub(super) fn former_address(config: &Config) -> Result<Option<String>, DataDirError> {
    let stored = data_dir::address(&config.node_dir())?;
    let Some(former) = stored.filter(|former| former.is_move_to(&own_address(config))) else {
        return Ok(None);
    };
    if config.accept_new_address {
        tracing::info!(former = former.host_and_port, "continuing at a new address, because of `accept-new-address`");
        return Ok(None);
    }
    Ok(Some(former.host_and_port))
}

/// Makes the node wait, because its directory has last run at `from`.
pub(super) fn hold(state: &NodeState, from: String) {
    let config = Arc::clone(&state.config);
    state.address_change.get_or_init(|| AddressChange {
        from,
        to: joining::description(state).address,
        is_pending: watch::Sender::new(true),
        store: Box::new(move || store_address(&config).map_err(|error| error_chain(&error))),
    });
}

/// Records the address of this start in the data directory.
pub(super) fn store_address(config: &Config) -> Result<(), DataDirError> {
    data_dir::store_address(&config.node_dir(), &own_address(config))
}

fn own_address(config: &Config) -> Address {
    Address::of(config, &advertised_host(config))
}
