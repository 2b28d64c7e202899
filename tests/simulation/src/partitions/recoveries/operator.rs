//! Runs `abidectl recover`, and confirms each plan. Start at [`Terminal::recover`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_recovery::{Operator, Progress, Recovered, Stop};
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{
    CarriedOut, CarryOutPlan, FindLostCalls, LostCalls, MetadataRecovered, PlanOptions, RecoverMetadata, RecoveryPlan,
};
use tonic::Status;

use crate::control::ctl::Ctl;

/// An operator's terminal. Clones share what it has shown.
#[derive(Clone)]
pub(super) struct Terminal {
    ctl: Ctl,
    asks_for_nodes: Arc<AtomicBool>,
}

impl Terminal {
    pub(super) fn new(ctl: Ctl) -> Self {
        Self { ctl, asks_for_nodes: Arc::default() }
    }

    /// No directories were put back, so the operator accepts the copies that the plan offers.
    pub(super) async fn recover(mut self) -> Result<Recovered, Stop<Status>> {
        abide_recovery::recover(&mut self, PlanOptions { without_snapshots: false, accepts_unproven: true }).await
    }

    /// Whether the command has asked to start further nodes.
    pub(super) fn asks_for_nodes(&self) -> bool {
        self.asks_for_nodes.load(Ordering::Relaxed)
    }
}

impl Operator for Terminal {
    type Error = Status;

    async fn plan(&self, options: PlanOptions) -> Result<RecoveryPlan, Status> {
        self.ctl.plan_recovery(options).await
    }

    async fn recover_metadata(&self, order: RecoverMetadata) -> Result<MetadataRecovered, Status> {
        self.ctl.call(move |to| async move { RecoveryClient::new(to).go_on_with_metadata(order).await }).await
    }

    async fn carry_out(&self, confirmed: CarryOutPlan) -> Result<CarriedOut, Status> {
        self.ctl.call(|to| async { RecoveryClient::new(to).carry_out(confirmed).await }).await
    }

    async fn lost_calls(&self, page: FindLostCalls) -> Result<LostCalls, Status> {
        self.ctl.call(|to| async { RecoveryClient::new(to).list_lost_calls(page).await }).await
    }

    fn confirm(&mut self, plan: &RecoveryPlan) -> bool {
        tracing::info!(?plan.missing, ?plan.partitions, "confirm the recovery");
        true
    }

    fn report(&mut self, progress: &Progress) {
        tracing::info!(?progress, "the recovery reports");
        self.asks_for_nodes.fetch_or(matches!(progress, Progress::NeedsNodes { .. }), Ordering::Relaxed);
    }
}
