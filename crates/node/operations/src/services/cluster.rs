//! The gRPC service for the status of the cluster, its metadata and its logs.

use std::sync::Arc;

use abide_metadata::{MetadataError, Versioned, keys};
use abide_node_status::peer_calls::describe_members;
use abide_node_status::state::NodeState;
use abide_node_status::{cluster, logs};
use abide_rpc::proto::cluster::cluster_server::Cluster;
use abide_rpc::proto::cluster::{
    ClusterStatus, DescribeCluster, GetDocument, GetDocumentReply, GetLogs, GetLogsReply, LocateNode, NodeLocation,
    StoredDocument,
};
use tonic::{Request, Response, Status};

/// The longest description of a duplicate that status shows.
const CALLER_CHARS_MAX: usize = 500;

/// Answers from this node's view and from the statuses of the other nodes.
pub(super) struct ClusterService {
    pub(super) state: Arc<NodeState>,
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn describe(&self, request: Request<DescribeCluster>) -> Result<Response<ClusterStatus>, Status> {
        let member = self.state.joined()?;
        let with_load = request.into_inner().with_load;
        let status = cluster::for_clients(&self.state, member, with_load).await;
        Ok(Response::new(status))
    }

    async fn document(&self, request: Request<GetDocument>) -> Result<Response<GetDocumentReply>, Status> {
        let member = self.state.joined()?;
        let GetDocument { key, linearizable } = request.into_inner();
        let view = member.metadata.view();
        let stored = if linearizable {
            let read = member.metadata.read(&key).await;
            read.map_err(|error| to_status(&error))?
        } else {
            view.raw(&key).cloned()
        };
        let stored = stored.filter(|_| key != keys::HEADER_KEY);
        let document = stored.map(|Versioned { version, value }| StoredDocument { key, version, value });
        let shown = view.keys().filter(|key| *key != keys::HEADER_KEY);
        let keys = shown.map(str::to_owned).collect();
        Ok(Response::new(GetDocumentReply { document, keys }))
    }

    async fn logs(&self, request: Request<GetLogs>) -> Result<Response<GetLogsReply>, Status> {
        let member = self.state.joined()?;
        let statuses = describe_members(member, false).await;
        let view = member.metadata.view();
        let logs = logs::describe(&view, &request.into_inner().partitions, &statuses);
        Ok(Response::new(GetLogsReply { logs }))
    }

    async fn locate(&self, request: Request<LocateNode>) -> Result<Response<NodeLocation>, Status> {
        let member = self.state.joined()?;
        let LocateNode { fingerprint, name, caller } = request.into_inner();
        let view = member.metadata.view();
        let found = view.nodes.by_name(&name).filter(|_| fingerprint == format!("{:016x}", member.joined.fingerprint));
        let (node, entry) = found.ok_or_else(|| Status::not_found("no such node in this cluster"))?;
        let is_here = node == member.joined.node;
        if is_here {
            let caller: String =
                caller.chars().filter(|character| !character.is_control()).take(CALLER_CHARS_MAX).collect();
            tracing::warn!(duplicate = caller, "a second process tried to start as this node");
            self.state.duplicates.record(node, caller);
        }
        Ok(Response::new(NodeLocation { address: entry.address.clone(), is_here }))
    }
}

fn to_status(error: &MetadataError) -> Status {
    let message = error.to_string();
    match error {
        MetadataError::Unavailable { .. } => Status::unavailable(message),
        MetadataError::Refused { .. } => Status::permission_denied(message),
        MetadataError::NotProvisioned => Status::failed_precondition(message),
    }
}
