//! Keeps a copy of a data directory from starting beside its original. Start at [`refuse`].
//!
//! Both would vote as the same node, and evict each other at each restart. A process therefore asks the cluster where
//! its node has last run, and then asks that address. It does so before it binds its own port, so any answer comes from
//! another process.

use std::sync::Arc;
use std::time::Duration;

use abide_config::{Config, host_name};
use abide_metadata::{Connector as _, Http2};
use abide_rpc::proto::cluster::cluster_client::ClusterClient;
use abide_rpc::proto::cluster::{LocateNode, NodeLocation};
use abide_tls::Tls;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use crate::error::NodeError;
use crate::storage::data_dir;

/// The longest delay of a start, as when the former machine of the node is off.
const ANSWERED_WITHIN: Duration = Duration::from_secs(1);

/// Fails if another process answers as this node. Silence proves nothing, so the node starts then.
pub(super) async fn refuse(config: &Config, tls: Option<Arc<Tls>>) -> Result<(), NodeError> {
    let directory = config.node_dir();
    let Some(fingerprint) = data_dir::fingerprint(&directory) else {
        return Ok(());
    };
    let caller = format!("{} on {}", std::path::absolute(&directory).unwrap_or(directory).display(), host_name());
    let connector = Http2 { tls };
    let request = LocateNode { fingerprint, name: config.node_name.clone(), caller };
    let find = async {
        let addresses = config.metadata_client.hosts_and_ports().into_iter();
        let mut answers: FuturesUnordered<_> = addresses.map(|address| locate(&connector, address, &request)).collect();
        loop {
            match answers.next().await? {
                Some(found) if found.is_here => return Some(found),
                Some(found) => return locate(&connector, found.address, &request).await,
                None => {}
            }
        }
    };
    match tokio::time::timeout(ANSWERED_WITHIN, find).await {
        Ok(Some(NodeLocation { address, is_here: true })) => {
            Err(NodeError::Duplicate { name: config.node_name.clone(), address })
        }
        _ => Ok(()),
    }
}

async fn locate(connector: &Http2, address: String, request: &LocateNode) -> Option<NodeLocation> {
    let channel = connector.connect(&address).await.ok()?;
    Some(ClusterClient::new(channel).locate(request.clone()).await.ok()?.into_inner())
}
