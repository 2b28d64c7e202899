//! What a recovery needs from the program that runs it, and what it reports.

use abide_rpc::proto::recovery::{
    BackupsSurvey, CarriedOut, CarryOutPlan, FindBackups, FindLostCalls, LostCall, LostCalls, MetadataRecovered,
    MoveConfirmation, MoveConfirmed, PartitionPlan, PlanOptions, RecoverMetadata, RecoveryPlan, StrandedInvocation,
};

/// The connection to a cluster, and the person who decides. Nodes restart during a recovery, so each request must
/// connect again.
pub trait Operator {
    /// Why a request has failed.
    type Error: std::fmt::Display;

    /// Sends `PlanRecovery`.
    fn plan(&self, options: PlanOptions) -> impl Future<Output = Result<RecoveryPlan, Self::Error>>;
    /// Sends `SurveyBackups`, and adds the destination that the operator has named.
    fn backups(&self, request: FindBackups) -> impl Future<Output = Result<BackupsSurvey, Self::Error>>;
    /// Sends `GoOnWithMetadata`.
    fn recover_metadata(&self, order: RecoverMetadata) -> impl Future<Output = Result<MetadataRecovered, Self::Error>>;
    /// Sends `ConfirmMove`.
    fn confirm_move(&self, request: MoveConfirmation) -> impl Future<Output = Result<MoveConfirmed, Self::Error>>;
    /// Sends `CarryOut`.
    fn carry_out(&self, confirmed: CarryOutPlan) -> impl Future<Output = Result<CarriedOut, Self::Error>>;
    /// Sends `ListLostCalls`.
    fn lost_calls(&self, page: FindLostCalls) -> impl Future<Output = Result<LostCalls, Self::Error>>;

    /// Shows a plan beside the backups, and returns whether it is confirmed.
    fn confirm(&mut self, plan: &RecoveryPlan, backups: &BackupsSurvey) -> bool;
    /// Shows what the recovery is doing. Called when that changes.
    fn report(&mut self, progress: &Progress);
}

/// What a recovery is doing or waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// These nodes have returned while the plan was shown, so its confirmation is void.
    Returned(Vec<String>),
    /// The confirmed plan no longer applies, and the next one needs its own confirmation.
    PlanChanged,
    /// These nodes exit because the metadata is recovered, and have to be started again.
    Restarting(Vec<String>),
    /// The confirmation is recorded, but no log could continue yet.
    Preparing,
    /// Too few nodes run for a write quorum.
    NeedsNodes {
        /// How many can have a replica.
        running: usize,
        /// The write quorum.
        needed: u32,
    },
    /// Partitions do not serve yet.
    Partitions {
        /// Their number.
        count: usize,
        /// One of them.
        example: u32,
        /// What it waits for.
        waits_for: String,
    },
    /// The partitions serve, and are searched for calls whose results are lost.
    Searching {
        /// How far that is.
        percent: u32,
    },
    /// A request is repeated, for this reason.
    Retrying(String),
}

/// The result of a recovery. All partitions serve.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The node from which the metadata was recovered, if that was necessary.
    pub metadata_from: Option<String>,
    /// The recovered partitions.
    pub partitions: Vec<PartitionPlan>,
    /// The calls that wait in vain, also because of earlier recoveries.
    pub lost_calls: Vec<LostCall>,
    /// The invocations whose deployments the metadata lacks.
    pub stranded: Vec<StrandedInvocation>,
    /// The last plan, which has nothing left to do.
    pub last: RecoveryPlan,
}

/// Why a recovery has ended early. It can be repeated in each case.
#[derive(Debug)]
pub enum Stop<E> {
    /// The first request has failed.
    Request(E),
    /// No server that answers has metadata.
    NoMetadata,
    /// A snapshot may have what the plan would lose, but the repository cannot be read, for this reason.
    Repository(String),
    /// The operator has not confirmed the plan.
    NotConfirmed,
    /// This node has not recovered the metadata, because a majority has returned.
    Skipped(String),
    /// Nothing has changed for a long time.
    TimedOut {
        /// What the recovery waits for.
        progress: Progress,
        /// What has happened when the nodes that it waits for were last asked.
        errors: Vec<String>,
    },
}
