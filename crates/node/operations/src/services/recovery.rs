//! The gRPC service behind `abidectl recover`, for clusters that lost a quorum.
//!
//! It runs before the node has joined, because no node can join without a majority of the metadata servers.

use std::sync::Arc;
use std::time::Duration;

use abide_inspection::lost_calls;
use abide_metadata::{Directories, MetadataServer, RecoveryError};
use abide_node_status::peer_calls::delete_stores_set_aside;
use abide_node_status::state::{Member, NodeState};
use abide_processor::{PartitionManager, SnapshotRepository};
use abide_rpc::proto::partition::{Empty, SnapshotRequest, snapshot_reply, snapshot_request};
use abide_rpc::proto::recovery::recovery_server::Recovery;
use abide_rpc::proto::recovery::{
    BackupsSurvey, CarriedOut, CarryOutPlan, CopiesPurged, FindBackups, FindLostCalls, LostCall, LostCalls,
    MetadataHolding, MetadataRecovered, MetadataSurvey, MoveConfirmation, MoveConfirmed, PlanOptions, PurgeCopies,
    RecoverMetadata, RecoveryPlan, SnapshotsSurvey, StrandedInvocation, SurveyMetadata, SurveyPartitions,
};
use abide_types::{NodeId, PartitionId, error_chain};
use tonic::{Request, Response, Status};

use crate::backups::check_destination;
use crate::recovery::survey::Survey;
use crate::recovery::{backups, entry, execute, metadata, moves, overview, snapshots};

/// Time for the reply to reach the client before the node stops.
const REPLY_DELAY: Duration = Duration::from_millis(500);
/// The time for one page of lost calls, or for the deletion of one partition's snapshots.
const PARTITION_WITHIN: Duration = Duration::from_secs(60);

/// Shows what is left of the metadata and of logs, and recovers them.
pub(super) struct RecoveryService {
    pub(super) state: Arc<NodeState>,
    pub(super) repository: Arc<SnapshotRepository>,
    pub(super) restart: Arc<dyn Fn(&str) + Send + Sync>,
}

impl RecoveryService {
    /// A recovery may be what the node waits for, so clients should always try again.
    fn member(&self) -> Result<&Member, Status> {
        let joined = self.state.joined();
        joined.map_err(|blocker| Status::unavailable(blocker.to_string()))
    }

    fn survey(&self, options: PlanOptions) -> Result<Survey<'_>, Status> {
        Ok(Survey { state: &self.state, member: self.member()?, repository: &self.repository, options, servers: None })
    }

    fn processors(&self) -> Result<&Arc<PartitionManager>, Status> {
        self.member()?.processors.get().ok_or_else(|| Status::unavailable("the node is starting"))
    }

    fn partition(&self, number: u32) -> Result<PartitionId, Status> {
        let count = self.member()?.partition_count();
        let id = u16::try_from(number).ok().filter(|id| *id < count);
        id.map(PartitionId).ok_or_else(|| Status::not_found(format!("partition {number} does not exist")))
    }

    /// Recovers the cluster from the metadata server of this node. The node must restart afterwards.
    async fn recover_own_metadata(
        &self,
        request: RecoverMetadata,
        survey: &MetadataSurvey,
    ) -> Result<Response<MetadataRecovered>, Status> {
        if survey.quorum {
            return Err(Status::aborted(
                "a majority of the metadata servers is reachable and elects a leader on its own",
            ));
        }
        if let Some(best) = abide_recovery::best_server(survey).filter(|best| !is_confirmed(best, &request)) {
            return Err(Status::aborted(format!("{} has more recent metadata", best.name)));
        }
        let Some(server) = self.state.server.get() else {
            return Err(Status::aborted("this node does not run a metadata server"));
        };
        let last = metadata::position(request.last.as_ref());
        let directories = if metadata::has_old_copies(survey) { Directories::OldCopies } else { Directories::Current };
        let fingerprint = server.order_recovery(last, directories).await;
        let fingerprint = fingerprint.map_err(|error| match error {
            RecoveryError::Storage(_) => Status::internal(error.to_string()),
            RecoveryError::NoMember | RecoveryError::Moved { .. } => Status::aborted(error.to_string()),
        })?;
        tracing::warn!("an operator recovers the cluster from the metadata of this node");
        // This process keeps waiting. Only the next one, which has the new fingerprint, may contact other nodes.
        if let Some(change) = self.state.pending_move()
            && let Err(reason) = (change.store)()
        {
            tracing::warn!(reason, "cannot store the new address; the next start waits for a confirmation");
        }
        let restart = Arc::clone(&self.restart);
        tokio::spawn(async move {
            abide_clock::sleep(REPLY_DELAY).await;
            restart("the next start recovers the cluster from this node's metadata");
        });
        Ok(Response::new(MetadataRecovered { fingerprint }))
    }
}

/// Whether `server` is the one that an operator has confirmed. Servers of two clusters can have the same ID.
fn is_confirmed(server: &MetadataHolding, request: &RecoverMetadata) -> bool {
    server.node == request.node && server.fingerprint == request.fingerprint
}

#[tonic::async_trait]
impl Recovery for RecoveryService {
    async fn metadata(&self, request: Request<SurveyMetadata>) -> Result<Response<MetadataSurvey>, Status> {
        if request.get_ref().local {
            return Ok(Response::new(MetadataSurvey {
                servers: metadata::own(&self.state).into_iter().collect(),
                answered_by: self.state.config.node_name.clone(),
                moved: metadata::own_move(&self.state).into_iter().collect(),
                ..MetadataSurvey::default()
            }));
        }
        Ok(Response::new(entry::survey_for_recovery(&self.state).await?))
    }

    async fn go_on_with_metadata(
        &self,
        request: Request<RecoverMetadata>,
    ) -> Result<Response<MetadataRecovered>, Status> {
        let request = request.into_inner();
        let survey = entry::survey_for_recovery(&self.state).await?;
        let mut servers = survey.servers.iter();
        let Some(chosen) = servers.find(|found| is_confirmed(found, &request)) else {
            return Err(Status::aborted("the server with the confirmed metadata no longer answers"));
        };
        if metadata::own(&self.state).is_some_and(|own| is_confirmed(&own, &request)) {
            return self.recover_own_metadata(request, &survey).await;
        }
        let address = &chosen.address;
        let client = metadata::client(&self.state, address).await;
        let mut client = client.map_err(|reason| Status::unavailable(format!("{address}: {reason}")))?;
        client.go_on_with_metadata(request).await
    }

    async fn confirm_move(&self, request: Request<MoveConfirmation>) -> Result<Response<MoveConfirmed>, Status> {
        let address = request.into_inner().address;
        moves::confirm(&self.state, &address).await.map(Response::new)
    }

    async fn plan_recovery(&self, request: Request<PlanOptions>) -> Result<Response<RecoveryPlan>, Status> {
        let options = request.into_inner();
        if let Some(mut delegate) = entry::delegate(&self.state).await {
            return delegate.plan_recovery(options).await;
        }
        let servers = entry::survey_for_recovery(&self.state).await?;
        let is_superseded = |member: &Member| {
            abide_recovery::best_server(&servers).is_some_and(|best| best.former.contains(&member.joined.fingerprint))
        };
        let name = &self.state.config.node_name;
        let reason = match self.state.joined() {
            Err(_) => {
                let errors = self.state.errors_of_join().map(|errors| format!(" ({errors})"));
                format!("{name} has not joined the cluster yet{}", errors.unwrap_or_default())
            }
            Ok(member) if is_superseded(member) => format!("{name} has to restart"),
            Ok(_) => {
                let survey = Survey { servers: Some(&servers), ..self.survey(options)? };
                return overview::whole_plan(&survey).await.map(Response::new);
            }
        };
        Ok(Response::new(overview::metadata_plan(&self.state, servers, reason).await))
    }

    async fn carry_out(&self, request: Request<CarryOutPlan>) -> Result<Response<CarriedOut>, Status> {
        let request = request.into_inner();
        if let Some(mut delegate) = entry::delegate(&self.state).await {
            return delegate.carry_out(request).await;
        }
        let survey = self.survey(request.options.unwrap_or_default())?;
        let partitions = execute::carry_out(&survey, &request.partitions, &request.missing).await?;
        Ok(Response::new(CarriedOut { partitions }))
    }

    async fn survey_snapshots(&self, request: Request<SurveyPartitions>) -> Result<Response<SnapshotsSurvey>, Status> {
        let ids: Result<Vec<_>, _> =
            request.get_ref().partitions.iter().map(|number| self.partition(*number)).collect();
        let view = self.member()?.metadata.view();
        Ok(Response::new(SnapshotsSurvey { partitions: snapshots::read_all(&self.repository, &view, &ids?).await }))
    }

    async fn survey_backups(&self, request: Request<FindBackups>) -> Result<Response<BackupsSurvey>, Status> {
        let request = request.into_inner();
        if let Some(mut delegate) = entry::delegate(&self.state).await {
            return delegate.survey_backups(request).await;
        }
        let view = match self.state.member.get() {
            Some(member) => member.metadata.view(),
            None => Arc::new(self.state.server.get().map(MetadataServer::view).unwrap_or_default()),
        };
        let mut allowed = Vec::new();
        let mut refusals = Vec::new();
        for url in request.urls {
            match check_destination(&self.state.config, &url) {
                Ok(()) => allowed.push(url),
                Err(refusal) => refusals.push(refusal),
            }
        }
        let mut survey = backups::survey(&self.repository, &view, &allowed).await;
        survey.problems.extend(refusals);
        Ok(Response::new(survey))
    }

    async fn list_lost_calls(&self, request: Request<FindLostCalls>) -> Result<Response<LostCalls>, Status> {
        let request = request.into_inner();
        if let Some(mut delegate) = entry::delegate(&self.state).await {
            return delegate.list_lost_calls(request).await;
        }
        let client = self.processors()?.router();
        let schema = self.processors()?.schema();
        let page = lost_calls::page(&client, &schema, self.partition(request.partition)?, &request.from);
        let page = abide_clock::timeout(PARTITION_WITHIN, page).await;
        let page = page.map_err(|_| Status::unavailable("messages between partitions are still on their way"))?;
        let page = page.map_err(|error| Status::unavailable(error_chain(&error)))?;
        let calls = page.calls.into_iter().map(|call| LostCall {
            caller: call.caller.to_string(),
            target: call.target,
            callee: call.callee.to_string(),
        });
        let stranded = page.stranded.into_iter().map(|stranded| StrandedInvocation {
            id: stranded.id.to_string(),
            target: stranded.target,
            deployment: stranded.deployment.to_string(),
        });
        Ok(Response::new(LostCalls { calls: calls.collect(), next: page.next, stranded: stranded.collect() }))
    }

    async fn purge(&self, request: Request<PurgeCopies>) -> Result<Response<CopiesPurged>, Status> {
        let PurgeCopies { nodes, partitions } = request.into_inner();
        let nodes = nodes.into_iter().map(NodeId).collect();
        for (node, answer) in delete_stores_set_aside(&self.member()?.fabric, nodes).await {
            answer.map_err(|error| Status::unavailable(format!("cannot delete the stores on {node}: {error}")))?;
        }
        let client = self.processors()?.router();
        for number in partitions {
            let request = SnapshotRequest { kind: Some(snapshot_request::Kind::DeleteSetAside(Empty {})) };
            let reason = match client.ask_about_snapshots(self.partition(number)?, request, PARTITION_WITHIN).await {
                Ok(snapshot_reply::Kind::Refused(reason)) => reason,
                Ok(_) => continue,
                Err(error) => error_chain(&error),
            };
            return Err(Status::unavailable(format!("cannot delete the snapshots of partition {number}: {reason}")));
        }
        Ok(Response::new(CopiesPurged {}))
    }
}
