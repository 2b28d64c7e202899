//! The record with which a leader announces itself.

use abide_state_machine::proto::{AnnounceLeader, KeeperLeases, command::Kind};

use super::proposals::Callback;
use super::state::LeaderState;

/// Proposes the announcement of this leader and its version. It can repeat that to store other leases.
pub(crate) fn propose_announcement(
    state: &mut LeaderState<'_>,
    keeper_leases: Option<KeeperLeases>,
) {
    state.proposals.propose(
        Kind::AnnounceLeader(AnnounceLeader {
            epoch: state.epoch.0,
            node: state.context.node.node.0,
            generation: state.context.node.generation.0,
            state_machine_version: state.version,
            keeper_leases,
        }),
        Callback::None,
    );
}
