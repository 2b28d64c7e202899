//! Lets a pod with a new volume take the name of its former self.
//!
//! A StatefulSet runs at most one pod with a name, so the former one is gone for good.

use abide_metadata::{Connector as _, Http2};
use abide_rpc::proto::operations::ChangeNode;
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_types::NodeId;

use crate::state::NodeState;

/// Asks the other nodes to remove `former`. The error is the reason why none did.
pub(crate) async fn remove(state: &NodeState, former: NodeId) -> Result<(), String> {
    let connector = Http2 {
        tls: state.tls.clone(),
    };
    let mut reasons = Vec::new();
    for address in state.config.metadata_client.hosts_and_ports() {
        let removal = async {
            let request = ChangeNode {
                node: former.to_string(),
                change: Change::Remove.into(),
                // The removal still checks that others have all records.
                force: true,
                dry_run: false,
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
