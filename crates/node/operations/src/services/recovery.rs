//! The gRPC service behind `abidectl recover`, for clusters that lost a quorum.
//!
//! It runs before the node has joined, because no node can join without a majority of the metadata servers.

use std::sync::Arc;
use std::time::Duration;

use abide_controller::recover_logs::{self, RecoverLogError};
use abide_metadata::RecoveryError;
use abide_node_status::peer_calls::describe_members;
use abide_node_status::state::{Member, NodeState};
use abide_rpc::Service;
use abide_rpc::proto::partition as wire;
use abide_rpc::proto::recovery::recovery_server::Recovery;
use abide_rpc::proto::recovery::{
    LogRecoveryOrdered, LogsSurvey, MetadataHolding, MetadataRecovered, MetadataSurvey, PartitionStore, RecoverLog,
    RecoverMetadata, SurveyLogs, SurveyMetadata,
};
use abide_types::{NodeId, PartitionId, error_chain};
use prost::Message as _;
use tonic::{Request, Response, Status};

use crate::recover_metadata;

/// Time for the reply to reach the client before the node stops.
const REPLY_DELAY: Duration = Duration::from_millis(500);
const ACCEPT_WITHIN: Duration = Duration::from_secs(5);

/// Shows what is left of the metadata and of logs, and recovers them.
pub(super) struct RecoveryService {
    pub(super) state: Arc<NodeState>,
    pub(super) restart: Arc<dyn Fn(&str) + Send + Sync>,
}

impl RecoveryService {
    /// A recovery may be what the node waits for, so clients should always try again.
    fn member(&self) -> Result<&Member, Status> {
        let joined = self.state.joined();
        joined.map_err(|blocker| Status::unavailable(blocker.to_string()))
    }

    /// Recovers the cluster from the metadata server of this node. The node must restart afterwards.
    async fn recover_own_metadata(
        &self,
        request: RecoverMetadata,
        survey: &MetadataSurvey,
        own: &MetadataHolding,
    ) -> Result<Response<MetadataRecovered>, Status> {
        if survey.quorum {
            return Err(Status::aborted(
                "a majority of the metadata servers is reachable and elects a leader on its own",
            ));
        }
        if survey.best != request.node {
            return Err(Status::aborted(format!("N{} has more recent metadata", survey.best)));
        }
        if own.fingerprint != request.fingerprint {
            return Err(Status::aborted(format!("N{} belongs to cluster {:016x}", own.node, own.fingerprint)));
        }
        let Some(server) = self.state.server.get() else {
            return Err(Status::aborted("this node does not run a metadata server"));
        };
        let last = recover_metadata::position(request.last.as_ref());
        let fingerprint = server.order_recovery(last).await;
        let fingerprint = fingerprint.map_err(|error| match error {
            RecoveryError::Storage(_) => Status::internal(error.to_string()),
            RecoveryError::NoMember | RecoveryError::Moved { .. } => Status::aborted(error.to_string()),
        })?;
        tracing::warn!("an operator recovers the cluster from the metadata of this node");
        let restart = Arc::clone(&self.restart);
        tokio::spawn(async move {
            abide_clock::sleep(REPLY_DELAY).await;
            restart("the next start recovers the cluster from this node's metadata");
        });
        Ok(Response::new(MetadataRecovered { fingerprint }))
    }
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    async fn metadata(&self, request: Request<SurveyMetadata>) -> Result<Response<MetadataSurvey>, Status> {
        if request.get_ref().local {
            return Ok(Response::new(MetadataSurvey {
                servers: recover_metadata::own(&self.state).into_iter().collect(),
                ..MetadataSurvey::default()
            }));
        }
        Ok(Response::new(recover_metadata::survey(&self.state).await))
    }

    async fn go_on_with_metadata(
        &self,
        request: Request<RecoverMetadata>,
    ) -> Result<Response<MetadataRecovered>, Status> {
        let request = request.into_inner();
        let survey = recover_metadata::survey(&self.state).await;
        let mut servers = survey.servers.iter();
        let Some(chosen) = servers.find(|found| found.node == request.node) else {
            return Err(Status::aborted(format!("N{} does not answer", request.node)));
        };
        let own = recover_metadata::own(&self.state).map(|own| own.node);
        if own == Some(request.node) {
            return self.recover_own_metadata(request, &survey, chosen).await;
        }
        let address = &chosen.address;
        let client = recover_metadata::client(&self.state, address).await;
        let mut client = client.map_err(|reason| Status::unavailable(format!("{address}: {reason}")))?;
        client.go_on_with_metadata(request).await
    }

    async fn logs(&self, request: Request<SurveyLogs>) -> Result<Response<LogsSurvey>, Status> {
        let member = self.member()?;
        let statuses = describe_members(member, false).await;
        let view = member.metadata.view();
        let count = member.partition_count();
        let selected = request.into_inner().partitions;
        if let Some(missing) = selected.iter().find(|number| u32::from(count) <= **number) {
            return Err(Status::not_found(format!("partition {missing} does not exist")));
        }
        let logs = (0..count)
            .filter(|partition| selected.is_empty() || selected.contains(&u32::from(*partition)))
            .filter_map(|partition| recover_logs::survey(&view, PartitionId(partition), &statuses));
        Ok(Response::new(LogsSurvey { logs: logs.collect() }))
    }

    async fn go_on_with_log(&self, request: Request<RecoverLog>) -> Result<Response<LogRecoveryOrdered>, Status> {
        let member = self.member()?;
        if let RecoverLog { partition, accepted_store: Some(store), .. } = request.get_ref() {
            accept_store(member, *partition, store).await?;
            return Ok(Response::new(LogRecoveryOrdered::default()));
        }
        let statuses = describe_members(member, false).await;
        let health = member.controller.health().borrow().clone();
        let is_alive = |node: NodeId| {
            let health = health.get(&node).map(|health| health.name());
            node == member.joined.node || health == Some("alive")
        };
        let request = request.get_ref();
        let ordered = recover_logs::order(&member.metadata, request, &statuses, is_alive).await;
        let (epoch, leader) = ordered.map_err(|error| to_status(&error))?;
        Ok(Response::new(LogRecoveryOrdered { epoch: epoch.0, leader: leader.0 }))
    }
}

/// Lets the replicas of a partition copy a former store, if it is still the one that a survey offers.
async fn accept_store(member: &Member, partition: u32, store: &PartitionStore) -> Result<(), Status> {
    let statuses = describe_members(member, false).await;
    let id = u16::try_from(partition).ok().map(PartitionId);
    let survey = id.and_then(|id| recover_logs::survey(&member.metadata.view(), id, &statuses));
    if survey.and_then(|survey| survey.offered_store).as_ref() != Some(store) {
        return Err(Status::aborted(format!("partition {partition} has changed; check it again")));
    }
    let request = wire::Request { partition, kind: Some(wire::request::Kind::AcceptFormerStore(store.applied)) };
    let node = NodeId(store.node);
    let answer = member.fabric.call(node, Service::Partition, request.encode_to_vec().into(), ACCEPT_WITHIN).await;
    answer.map(drop).map_err(|error| Status::unavailable(format!("cannot use the store of {node}: {error}")))
}

fn to_status(error: &RecoverLogError) -> Status {
    let message = error_chain(error);
    match error {
        RecoverLogError::Unknown(_) => Status::not_found(message),
        RecoverLogError::Commit(_) => Status::unavailable(message),
        RecoverLogError::NotStuck(_) | RecoverLogError::Changed { .. } | RecoverLogError::Obstacle { .. } => {
            Status::aborted(message)
        }
    }
}
