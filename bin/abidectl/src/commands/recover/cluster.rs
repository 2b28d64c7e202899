//! `abidectl recover` without a subcommand. The crate `abide-recovery` has the steps, and this is their terminal.

use std::time::{Duration, Instant};

use abide_recovery::{Operator, Progress, Stop, changes, check, find_backups, moved_nodes, recover};
use abide_rpc::proto::recovery::{
    BackupsSurvey, CarriedOut, CarryOutPlan, FindBackups, FindLostCalls, LostCalls, MetadataRecovered,
    MoveConfirmation, MoveConfirmed, PlanOptions, RecoverMetadata, RecoveryPlan,
};
use abide_terminal::note;

use super::confirmation::{is_typed, word};
use super::{objects, plan, sentences};
use crate::cli::{self, Target};
use crate::client::Node;
use crate::failure::Failure;
use crate::output::{self, json_lines};

/// A node needs this long if other nodes and the repository let it wait for their timeouts.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(120);

/// The progress of a copy changes all the time.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// Shows the plan, and carries it out after a confirmation.
pub(crate) async fn run(asked: &Node, wanted: &cli::Recover, json: bool) -> Result<String, Failure> {
    let mut terminal = Terminal {
        target: asked.target().with_request_timeout_min(REQUEST_TIMEOUT_MIN),
        json,
        backup_url: wanted.backups.clone(),
        shown_at: None,
    };
    let options = PlanOptions { without_snapshots: wanted.without_snapshots, accepts_unproven: wanted.accept_unproven };
    if wanted.dry_run {
        let plan = terminal.plan(options).await?;
        check(&plan).map_err(failure)?;
        let backups = find_backups(&terminal, Vec::new()).await;
        return Ok(if json {
            json_lines([objects::plan(&plan, &backups)])
        } else {
            text(&plan::plan(&plan, &backups))
        });
    }
    let recovered = recover(&mut terminal, options).await.map_err(failure)?;
    Ok(if json { json_lines([objects::result(&recovered)]) } else { text(&sentences::result(&recovered)) })
}

fn text(lines: &[String]) -> String {
    lines.iter().map(|line| abide_terminal::escape(line).to_string() + "\n").collect()
}

fn failure(stop: Stop<Failure>) -> Failure {
    match stop {
        Stop::Request(failure) => failure,
        Stop::NoMetadata => Failure::NoMetadata,
        Stop::Repository(detail) => Failure::Operation {
            detail,
            hint: "make the repository readable and repeat the command, because a snapshot may be the best copy. \
                   If it is lost too, run `abidectl recover --without-snapshots`"
                .to_owned(),
            misused: false,
        },
        Stop::NotConfirmed => Failure::ConfirmationMismatch,
        Stop::Skipped(name) => Failure::RecoverySkipped { name },
        Stop::TimedOut { progress, errors } => {
            let what = [vec![sentences::progress(&progress)], errors].concat().join("; ");
            Failure::RecoveryPending { what, hint: sentences::remedy(&progress) }
        }
    }
}

struct Terminal {
    target: Target,
    json: bool,
    /// The destination of backups that the operator has named.
    backup_url: Option<String>,
    /// When the state of the partitions was last shown.
    shown_at: Option<Instant>,
}

impl Operator for Terminal {
    type Error = Failure;

    async fn plan(&self, options: PlanOptions) -> Result<RecoveryPlan, Failure> {
        let node = Node::connect(&self.target).await?;
        node.reply(node.recovery().plan_recovery(options).await)
    }

    async fn backups(&self, mut request: FindBackups) -> Result<BackupsSurvey, Failure> {
        request.urls.extend(self.backup_url.clone());
        let node = Node::connect(&self.target).await?;
        node.reply(node.recovery().survey_backups(request).await)
    }

    async fn recover_metadata(&self, order: RecoverMetadata) -> Result<MetadataRecovered, Failure> {
        let node = Node::connect(&self.target).await?;
        node.reply(node.recovery().go_on_with_metadata(order).await)
    }

    async fn confirm_move(&self, request: MoveConfirmation) -> Result<MoveConfirmed, Failure> {
        let node = Node::connect(&self.target).await?;
        node.reply(node.recovery().confirm_move(request).await)
    }

    async fn carry_out(&self, confirmed: CarryOutPlan) -> Result<CarriedOut, Failure> {
        let node = Node::connect(&self.target).await?;
        node.reply(node.recovery().carry_out(confirmed).await)
    }

    async fn lost_calls(&self, page: FindLostCalls) -> Result<LostCalls, Failure> {
        let node = Node::connect(&self.target).await?;
        node.reply(node.recovery().list_lost_calls(page).await)
    }

    fn confirm(&mut self, plan: &RecoveryPlan, backups: &BackupsSurvey) -> bool {
        if self.json && output::print(&json_lines([objects::plan(plan, backups)])).is_err() {
            return false;
        }
        let word = match sentences::metadata_source(plan) {
            Some((server, _)) => server.name.clone(),
            None if moved_nodes(plan).next().is_some() => "moved".to_owned(),
            None => word(changes(plan).map(|partition| partition.partition)),
        };
        is_typed(&plan::plan(plan, backups), word)
    }

    fn report(&mut self, progress: &Progress) {
        if let Progress::Partitions { .. } = progress {
            if self.shown_at.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
                return;
            }
            self.shown_at = Some(Instant::now());
        }
        note!("{}", sentences::progress(progress));
    }
}
