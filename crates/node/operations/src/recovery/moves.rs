//! Confirms that a node has moved, so that its data directory serves at the new address. Start at [`confirm`].

use abide_node_status::address_change::AddressChange;
use abide_node_status::state::NodeState;
use abide_rpc::proto::recovery::{MetadataHolding, MetadataSurvey, MoveConfirmation, MoveConfirmed};
use tonic::Status;

use super::metadata::{self, Directory};

/// Lets the node at `address` continue, which is this one if `address` is empty.
pub(crate) async fn confirm(state: &NodeState, address: &str) -> Result<MoveConfirmed, Status> {
    if address.is_empty() {
        return confirm_own(state).await;
    }
    if metadata::survey(state).await.moved.iter().all(|node| node.address != address) {
        return Ok(MoveConfirmed::default());
    }
    let mut client = metadata::client(state, address).await.map_err(Status::unavailable)?;
    Ok(client.confirm_move(MoveConfirmation::default()).await?.into_inner())
}

async fn confirm_own(state: &NodeState) -> Result<MoveConfirmed, Status> {
    let Some(change) = state.pending_move() else {
        return Ok(MoveConfirmed::default());
    };
    refuse_copy(state, change).await?;
    let survey = metadata::survey(state).await;
    // A node that an operator means for a recovered copy would join the original cluster instead.
    if let Some(server) = running_server(state, &survey)
        && abide_recovery::is_abandoned(server, &survey.servers)
    {
        return Err(Status::aborted(format!(
            "cannot confirm the move: the cluster was recovered, but its former version runs at {}; stop one of them",
            server.address
        )));
    }
    let node = metadata::own_move(state);
    (change.store)().map_err(Status::internal)?;
    change.is_pending.send_replace(false);
    tracing::info!(former = change.from, "an operator has confirmed the move of this node");
    Ok(MoveConfirmed { node })
}

/// Fails if this node waits at a new address while its cluster runs. A recovery at a copy would change the original.
pub(super) async fn refuse_recovery(state: &NodeState, survey: &MetadataSurvey) -> Result<(), Status> {
    let Some(change) = state.pending_move() else {
        return Ok(());
    };
    refuse_copy(state, change).await?;
    match running_server(state, survey) {
        Some(server) => Err(Status::aborted(format!("its cluster runs at {}, and {change}", server.address))),
        None => Ok(()),
    }
}

/// Fails if the node still runs at its former address. This process can answer there too, under another name of its host.
async fn refuse_copy(state: &NodeState, change: &AddressChange) -> Result<(), Status> {
    let Ok(answer) = metadata::ask(state, &change.from).await else {
        return Ok(());
    };
    let has_same_name = answer.name == state.config.node_name;
    let is_empty = matches!(answer.directory, Directory::Empty(_));
    if !has_same_name || is_empty || answer.moved.is_some() {
        return Ok(());
    }
    Err(Status::aborted(format!(
        "this data directory is a copy of the node at {}; stop this process, or first that node to replace it",
        change.from
    )))
}

/// A metadata server with the fingerprint of this one that does not wait at a new address.
fn running_server<'a>(state: &NodeState, survey: &'a MetadataSurvey) -> Option<&'a MetadataHolding> {
    let fingerprint = metadata::own(state).filter(|own| own.node != 0)?.fingerprint;
    let waits = |server: &MetadataHolding| survey.moved.iter().any(|node| node.address == server.address);
    survey.servers.iter().find(|server| server.fingerprint == fingerprint && !waits(server))
}
