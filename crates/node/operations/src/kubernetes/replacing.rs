//! Lets a pod with a new volume take the name of its former self.
//!
//! A StatefulSet runs at most one pod with a name, so the former one is gone for good.

use abide_metadata::{Connector as _, Http2, Metadata, Nodes};
use abide_node_status::joining;
use abide_node_status::state::NodeState;
use abide_rpc::proto::operations::ChangeNode;
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_types::{NodeId, error_chain};
use futures::FutureExt as _;

use super::StatefulSet;
use super::pods::Pods;
use crate::commit;

/// Whether the node that has the name of this pod belongs to the same set.
pub async fn is_former_self(state: &NodeState, set: &StatefulSet, node: NodeId) -> Result<bool, String> {
    let metadata = Metadata::connect(joining::metadata_options(state));
    let metadata = metadata.boxed().await.map_err(|error| error_chain(&error))?;
    let loaded = tokio::try_join!(commit::load::<Pods>(&metadata), commit::load::<Nodes>(&metadata));
    let (pods, nodes) = loaded.map_err(|error| error_chain(&error))?;
    // Pods of version 0.2 have recorded no set.
    let own = joining::description(state).address;
    let has_own_address = nodes.nodes.get(&node).is_some_and(|entry| entry.address == own);
    Ok(pods.is_in(node, set).unwrap_or(has_own_address))
}

/// Asks the other nodes to remove `former`. The error is the reason why none did.
pub async fn remove(state: &NodeState, former: NodeId) -> Result<(), String> {
    let connector = Http2 { tls: state.tls.clone() };
    let mut reasons = Vec::new();
    for address in state.config.metadata_client.hosts_and_ports() {
        let removal = async {
            let request = ChangeNode {
                node: former.to_string(),
                change: Change::Remove.into(),
                // The removal still checks that others have all records.
                force: true,
                is_replaced: true,
                ..ChangeNode::default()
            };
            let mut client = OperationsClient::new(connector.connect(&address).await?);
            let removed = client.node(request).await;
            removed.map_err(|status| format!("{address}: {}", status.message()))
        };
        match tokio::time::timeout(state.config.metadata_client.request_timeout, removal).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(reason)) => reasons.push(reason),
            Err(_) => reasons.push(format!("{address} does not answer")),
        }
    }
    Err(reasons.join("; "))
}
