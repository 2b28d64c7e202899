//! The gRPC service for changes by operators. Any node accepts them.

use std::sync::Arc;

use abide_node_status::state::{Member, NodeState};
use abide_rpc::proto::operations::operations_server::Operations;
use abide_rpc::proto::operations::{
    ChangeNode, ChangeNodeReply, ChangeRules, ChangeRulesReply, ClusterConfig, FinalizeUpgradeRequest, GetConfig,
    GetHoldings, GetRules, HoldUpgradeRequest, Holdings, Plan, PutDocument, PutDocumentReply, Reassign, ReassignReply,
    RulesReply, SetConfig, SetConfigReply, TrimPartition, TrimReply,
};
use tonic::{Request, Response, Status};

use super::changes::Changed;
use crate::cluster_snapshot::ClusterSnapshot;
use crate::{config, documents, holdings, logs, nodes, partitions, upgrade};

/// Logs each change and passes it to [`crate::operations`].
pub(super) struct OperationsService {
    pub(super) state: Arc<NodeState>,
}

impl OperationsService {
    async fn cluster(&self) -> Result<(&Member, ClusterSnapshot), Status> {
        let member = self.state.joined()?;
        let cluster = ClusterSnapshot::take(&self.state, member).await;
        Ok((member, cluster))
    }

    /// The same without asking the other nodes.
    fn documents(&self) -> Result<(&Member, ClusterSnapshot), Status> {
        let member = self.state.joined()?;
        Ok((member, ClusterSnapshot::without_statuses(&self.state, member)))
    }
}

#[tonic::async_trait]
impl Operations for OperationsService {
    async fn node(&self, request: Request<ChangeNode>) -> Result<Response<ChangeNodeReply>, Status> {
        let (member, cluster) = self.cluster().await?;
        let request = request.into_inner();
        let reply = nodes::change(&cluster, &member.metadata, &request).await?;
        if !request.dry_run {
            for part in &reply.nodes {
                tracing::info!(node = part.name, change = ?request.change(), force = request.force, "an operator changed a node");
            }
        }
        Ok(Response::new(reply))
    }

    async fn node_holdings(&self, request: Request<GetHoldings>) -> Result<Response<Holdings>, Status> {
        let (_, cluster) = self.cluster().await?;
        let holdings = holdings::describe(&cluster, &request.into_inner().node)?;
        Ok(Response::new(holdings))
    }

    async fn rules(&self, _: Request<GetRules>) -> Result<Response<RulesReply>, Status> {
        let (_, cluster) = self.documents()?;
        Ok(Response::new(partitions::rules(&cluster)))
    }

    async fn set_rules(&self, request: Request<ChangeRules>) -> Result<Response<ChangeRulesReply>, Status> {
        let (member, cluster) = self.documents()?;
        let request = request.into_inner();
        tracing::info!(?request, "an operator changes partition rules");
        let reply = partitions::change_rules(&cluster, &member.metadata, request).await?;
        Ok(Response::new(reply))
    }

    async fn reassign_partitions(&self, request: Request<Reassign>) -> Result<Response<ReassignReply>, Status> {
        let (member, cluster) = self.cluster().await?;
        let request = request.into_inner();
        tracing::info!(?request, "an operator reassigns partitions");
        let reply = partitions::reassign(&cluster, &member.metadata, &request).await?;
        Ok(Response::new(reply))
    }

    async fn plan_reassignment(&self, request: Request<Reassign>) -> Result<Response<Plan>, Status> {
        let (_, cluster) = self.cluster().await?;
        Ok(Response::new(partitions::warnings(&cluster, request.get_ref())?))
    }

    async fn trim_log(&self, request: Request<TrimPartition>) -> Result<Response<TrimReply>, Status> {
        let (member, cluster) = self.documents()?;
        let processors = member.processors.get();
        let processors = processors.ok_or_else(|| Status::unavailable("the node is starting"))?;
        let request = request.into_inner();
        if !request.dry_run {
            tracing::info!(?request, "an operator trims a log");
        }
        let reply = logs::trim(&cluster, &processors.router(), &request).await?;
        Ok(Response::new(reply))
    }

    async fn config(&self, _: Request<GetConfig>) -> Result<Response<ClusterConfig>, Status> {
        let (_, cluster) = self.cluster().await?;
        Ok(Response::new(config::show(&cluster)))
    }

    async fn change_config(&self, request: Request<SetConfig>) -> Result<Response<SetConfigReply>, Status> {
        let (member, cluster) = self.cluster().await?;
        let request = request.into_inner();
        let reply = config::change(&cluster, &member.metadata, &request).await?;
        if !request.dry_run {
            tracing::info!(?request, "an operator changed the cluster's configuration");
        }
        Ok(Response::new(reply))
    }

    async fn hold_upgrade(&self, _: Request<HoldUpgradeRequest>) -> Result<Response<Plan>, Status> {
        Ok(Response::new(upgrade::hold(&self.state.joined()?.metadata).await?))
    }

    async fn finalize_upgrade(&self, request: Request<FinalizeUpgradeRequest>) -> Result<Response<Plan>, Status> {
        let (member, cluster) = self.cluster().await?;
        let dry_run = request.get_ref().dry_run;
        let plan = upgrade::finalize(&cluster, &member.metadata, dry_run).await?;
        if !dry_run && !plan.nothing_to_do {
            tracing::info!("an operator finalized the upgrade");
        }
        Ok(Response::new(plan))
    }

    async fn put(&self, request: Request<PutDocument>) -> Result<Response<PutDocumentReply>, Status> {
        let member = self.state.joined()?;
        let request = request.into_inner();
        if !request.dry_run {
            tracing::warn!(key = request.key, "an operator writes a metadata document");
        }
        let changed = Changed(format!("document '{}'", request.key));
        let reply = documents::put(&member.metadata, request).await?;
        let mut response = Response::new(reply);
        response.extensions_mut().insert(changed);
        Ok(response)
    }
}
