//! Runs `abidectl recover`, and does what each plan recommends. Start at [`Terminal::recover`].
//!
//! The operator declines a plan that recommends another option or a restore. The scenario then repeats the command, or
//! restores the backup.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_clock::{Instant, now};
use abide_recovery::{Advice, Operator, Progress, Recovered, Stop, changes};
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::recovery::{
    BackupsSurvey, CarriedOut, CarryOutPlan, FindBackups, FindLostCalls, FoundBackup, LostCalls, MetadataRecovered,
    MoveConfirmation, MoveConfirmed, PartitionPlan, PlanOptions, RecoverMetadata, RecoveryPlan,
};
use abide_types::PartitionId;
use parking_lot::{Mutex, MutexGuard};
use tonic::Status;

use super::archive::{Archive, Backup};
use super::day::{Backups, Cause, Day};
use crate::control::checks::Checks;
use crate::control::ctl::Ctl;
use crate::coverage;
use crate::situation::Situation;

/// An operator's terminal. Clones share what it has shown.
#[derive(Clone)]
pub(super) struct Terminal {
    /// The node that the next command asks.
    pub(super) ctl: Ctl,
    day: Day,
    archive: Archive,
    checks: Checks,
    notes: Arc<Mutex<Notes>>,
}

/// What the operator has learned from all runs of the command.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// Whether the command gets `--accept-unproven`.
    accepts_unproven: bool,
    /// Whether it gets `--backups URL`.
    names_destination: bool,
    /// The number of further nodes for which the current run has asked.
    pub(super) lacking_nodes: usize,
    /// The nodes whose restart a command has reported that it waits for.
    pub(super) awaited: BTreeSet<String>,
    /// The nodes that were restarted with their disks, while the command was interrupted.
    pub(super) restarted: BTreeSet<String>,
    /// Since when the plans miss one of those nodes.
    pub(super) misses_since: Option<Instant>,
    /// The backups that were at the destination whenever it was listed.
    listed: BTreeSet<Backup>,
    /// The backups that were there when a plan for partitions was confirmed.
    pub(super) beside_plan: BTreeSet<Backup>,
    /// The last backup whose restore was recommended.
    pub(super) recommended: Option<Backup>,
    /// The partitions whose better copies lacked proof, and were rejected because directories were put back.
    pub(super) rejected_offers: BTreeSet<PartitionId>,
}

impl Terminal {
    pub(super) fn new(ctl: Ctl, day: Day, archive: Archive, checks: Checks) -> Self {
        Self { ctl, day, archive, checks, notes: Arc::default() }
    }

    /// Runs the command once, with the options that earlier plans have recommended.
    pub(super) async fn recover(mut self) -> Result<Recovered, Stop<Status>> {
        self.notes().lacking_nodes = 0;
        let accepts_unproven = self.notes().accepts_unproven;
        abide_recovery::recover(&mut self, PlanOptions { without_snapshots: false, accepts_unproven }).await
    }

    pub(super) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock()
    }

    /// Checks that a survey names the latest backup. The destination had the backups `before` when it was requested.
    fn check_survey(&self, survey: &BackupsSurvey, before: Vec<Backup>) {
        let latest = before.last().cloned();
        let mut notes = self.notes();
        notes.listed.extend(before);
        notes.listed.extend(self.archive.list());
        if !survey.urls.contains(&self.archive.url) || !survey.problems.is_empty() {
            return;
        }
        let named = survey.latest.as_ref().and_then(|found| notes.find(found));
        let time = |backup: &Backup| backup.created_at;
        if named.is_some() != survey.latest.is_some() || named.as_ref().map(time) < latest.as_ref().map(time) {
            self.checks.fail(format!("the plan names the backup {:?} instead of {latest:?}", survey.latest));
        }
    }

    /// Notes a recommendation to restore, and checks that the backup has records which the plan loses.
    fn note_recommendation(&self, plan: &RecoveryPlan, found: &FoundBackup) {
        let mut notes = self.notes();
        notes.recommended = notes.find(found);
        let is_ahead = |backup: &Backup| changes(plan).any(|change| backup.end(id(change)).0 > change.kept);
        if !notes.recommended.as_ref().is_some_and(is_ahead) {
            self.checks.fail(format!("the plan recommends {found:?}, which has no record that it loses"));
        }
    }

    /// Each plan says to start the missing nodes that have their disks first, also one that recommends a restore.
    fn misses_restarted_node(&self, plan: &RecoveryPlan) -> bool {
        let mut notes = self.notes();
        let misses = plan.missing.iter().any(|node| notes.restarted.contains(&node.name));
        notes.misses_since = misses.then(|| notes.misses_since.unwrap_or_else(now));
        misses
    }

    /// Whether a plan that recommends no restore is confirmed, instead of being repeated.
    fn accepts(&self, plan: &RecoveryPlan, backups: &BackupsSurvey) -> bool {
        let mut notes = self.notes();
        let has_offers = changes(plan).any(|change| change.offered.is_some());
        if has_offers && self.day.cause != Cause::OldCopies {
            coverage::reach(Situation::AcceptedUnproven);
            notes.accepts_unproven = true;
            return false;
        }
        // The plan says to make the backups readable first.
        if !backups.problems.is_empty() && changes(plan).any(|change| !change.is_lossless) {
            return false;
        }
        notes.rejected_offers.extend(changes(plan).filter(|change| change.offered.is_some()).map(id));
        if changes(plan).next().is_some() {
            notes.beside_plan.extend(self.archive.list());
        }
        true
    }
}

impl Notes {
    fn find(&self, found: &FoundBackup) -> Option<Backup> {
        self.listed.iter().find(|backup| backup.id == found.id).cloned()
    }
}

impl Operator for Terminal {
    type Error = Status;

    async fn plan(&self, options: PlanOptions) -> Result<RecoveryPlan, Status> {
        self.ctl.plan_recovery(options).await
    }

    async fn backups(&self, mut request: FindBackups) -> Result<BackupsSurvey, Status> {
        if self.notes().names_destination {
            request.urls.push(self.archive.url.clone());
        }
        let before = self.archive.list();
        let survey = self.ctl.call(|to| async { RecoveryClient::new(to).survey_backups(request).await }).await?;
        self.check_survey(&survey, before);
        Ok(survey)
    }

    async fn recover_metadata(&self, order: RecoverMetadata) -> Result<MetadataRecovered, Status> {
        self.ctl.call(move |to| async move { RecoveryClient::new(to).go_on_with_metadata(order).await }).await
    }

    async fn confirm_move(&self, request: MoveConfirmation) -> Result<MoveConfirmed, Status> {
        self.ctl.call(|to| async { RecoveryClient::new(to).confirm_move(request).await }).await
    }

    async fn carry_out(&self, confirmed: CarryOutPlan) -> Result<CarriedOut, Status> {
        self.ctl.call(|to| async { RecoveryClient::new(to).carry_out(confirmed).await }).await
    }

    async fn lost_calls(&self, page: FindLostCalls) -> Result<LostCalls, Status> {
        self.ctl.call(|to| async { RecoveryClient::new(to).list_lost_calls(page).await }).await
    }

    fn confirm(&mut self, plan: &RecoveryPlan, backups: &BackupsSurvey) -> bool {
        let advice = Advice::of(plan, backups);
        // The URL of the backups differs between two runs of a seed.
        let latest = backups.latest.as_ref().map(|backup| (&backup.id, &backup.ends));
        tracing::info!(?plan.missing, ?plan.partitions, ?latest, "read the plan");
        if backups.urls.is_empty() && self.day.backups != Backups::Never {
            self.notes().names_destination = true;
            return false;
        }
        if let Some(latest) = &backups.latest {
            if self.notes().names_destination {
                coverage::reach(Situation::NamedDestination);
            } else if plan.backup.as_ref().is_none_or(|recorded| recorded.created_at < latest.created_at) {
                coverage::reach(Situation::UnrecordedBackup);
            }
        }
        if self.misses_restarted_node(plan) {
            return false;
        }
        let recommended = match advice {
            Advice::Restore(found) => Some(found),
            Advice::AcceptUnproven { otherwise } => otherwise.filter(|_| self.day.cause == Cause::OldCopies),
            Advice::Confirm => None,
        };
        if let Some(found) = recommended {
            self.note_recommendation(plan, found);
            if self.day.restores {
                return false;
            }
        }
        self.accepts(plan, backups)
    }

    fn report(&mut self, progress: &Progress) {
        tracing::info!(?progress, "the recovery reports");
        match progress {
            Progress::NeedsNodes { running, needed } => {
                self.notes().lacking_nodes = (*needed as usize).saturating_sub(*running).max(1);
            }
            Progress::Restarting(names) => self.notes().awaited.extend(names.iter().cloned()),
            _ => {}
        }
    }
}

fn id(plan: &PartitionPlan) -> PartitionId {
    PartitionId(u16::try_from(plan.partition).expect("the cluster has few partitions"))
}
