//! Runs `abidectl recover` at a copy, and confirms each loss. Start at [`recover`].

use abide_recovery::{Operator, Progress, Recovered, Stop, moved_nodes};
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{
    BackupsSurvey, CarriedOut, CarryOutPlan, FindBackups, FindLostCalls, LostCalls, MetadataRecovered,
    MoveConfirmation, MoveConfirmed, PlanOptions, RecoverMetadata, RecoveryPlan,
};
use tonic::Status;

use crate::control::ctl::Ctl;
use crate::partitions::operators::requests::Command;

/// An operator who wants a staging cluster, whatever it loses.
struct Careless(Ctl);

pub(super) async fn recover(ctl: Ctl) -> Result<Recovered, Stop<Status>> {
    let options = PlanOptions { without_snapshots: true, accepts_unproven: true };
    abide_recovery::recover(&mut Careless(ctl), options).await
}

impl Operator for Careless {
    type Error = Status;

    async fn plan(&self, options: PlanOptions) -> Result<RecoveryPlan, Status> {
        self.0.plan_recovery(options).await
    }

    async fn backups(&self, request: FindBackups) -> Result<BackupsSurvey, Status> {
        self.0.call(|to| async { RecoveryClient::new(to).survey_backups(request).await }).await
    }

    async fn recover_metadata(&self, order: RecoverMetadata) -> Result<MetadataRecovered, Status> {
        self.0.call(move |to| async move { RecoveryClient::new(to).go_on_with_metadata(order).await }).await
    }

    async fn confirm_move(&self, request: MoveConfirmation) -> Result<MoveConfirmed, Status> {
        self.0.call(|to| async { RecoveryClient::new(to).confirm_move(request).await }).await
    }

    async fn carry_out(&self, confirmed: CarryOutPlan) -> Result<CarriedOut, Status> {
        self.0.call(|to| async { RecoveryClient::new(to).carry_out(confirmed).await }).await
    }

    async fn lost_calls(&self, page: FindLostCalls) -> Result<LostCalls, Status> {
        self.0.call(|to| async { RecoveryClient::new(to).list_lost_calls(page).await }).await
    }

    /// Declines only a plan that asks nothing but whether the copies are nodes that have moved.
    fn confirm(&mut self, plan: &RecoveryPlan, _: &BackupsSurvey) -> bool {
        let recovers_metadata = plan.metadata.as_ref().is_some_and(|survey| !survey.quorum);
        recovers_metadata || moved_nodes(plan).next().is_none()
    }

    fn report(&mut self, progress: &Progress) {
        tracing::info!(?progress, "the recovery of a copy reports");
        if matches!(progress, Progress::NeedsNodes { .. }) {
            tokio::spawn(Command::Replication(1, 0).send(&self.0));
        }
    }
}
