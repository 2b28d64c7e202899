//! The loop of a recovery: plan, take the next step, and plan again. Start at [`recover`].
//!
//! The loop remembers only what the operator has confirmed, and which nodes it has restarted. It can therefore be
//! interrupted and repeated at any point.

use std::time::Duration;

use abide_clock::{Instant, now, sleep};
use abide_rpc::proto::recovery::partition_plan::Step;
use abide_rpc::proto::recovery::{
    BackupsSurvey, CarryOutPlan, FindBackups, FindLostCalls, LostCalls, MetadataHolding, MoveConfirmation, MovedNode,
    PartitionPlan, PlanOptions, RecoverMetadata, RecoveryPlan,
};

use crate::confirmation::{changes, is_covered, moved_nodes};
use crate::metadata::{MetadataOutcome, best_server, metadata_outcome};
use crate::operator::{Operator, Progress, Recovered, Stop};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const SEARCH_REPORT_INTERVAL: Duration = Duration::from_secs(3);
/// A recovery ends when it has had nothing new to report for this long.
const STALL_MAX: Duration = Duration::from_secs(120);

/// Recovers a cluster, and returns when all its partitions serve.
///
/// # Errors
/// See [`Stop`].
pub async fn recover<O: Operator>(operator: &mut O, options: PlanOptions) -> Result<Recovered, Stop<O::Error>> {
    let mut plan = operator.plan(options).await.map_err(Stop::Request)?;
    let mut procedure = Procedure {
        operator,
        confirmed: CarryOutPlan { options: Some(options), ..CarryOutPlan::default() },
        confirmed_moves: Vec::new(),
        reported: Vec::new(),
        advanced_at: now(),
        has_asked: false,
        backup_urls: Vec::new(),
        done: Recovered::default(),
    };
    while !procedure.step(&plan).await? {
        plan = procedure.plan().await?;
    }
    Ok(Recovered { last: plan, ..procedure.done })
}

/// Returns the server from which `plan` recovers the metadata, if it has to.
///
/// # Errors
/// The plan must not be carried out.
pub fn check<E>(plan: &RecoveryPlan) -> Result<Option<&MetadataHolding>, Stop<E>> {
    let survey = plan.metadata.as_ref().ok_or(Stop::NoMetadata)?;
    let best = best_server(survey).ok_or(Stop::NoMetadata)?;
    if !plan.repository_problem.is_empty() {
        return Err(Stop::Repository(plan.repository_problem.clone()));
    }
    Ok((!survey.quorum).then_some(best))
}

/// Lists the backups, also those at `urls`. A failure is part of the result, because a recovery needs no backup.
pub async fn find_backups<O: Operator>(operator: &O, urls: Vec<String>) -> BackupsSurvey {
    let listed = operator.backups(FindBackups { urls: urls.clone() }).await;
    listed.unwrap_or_else(|error| BackupsSurvey {
        urls,
        latest: None,
        problems: vec![format!("cannot list the backups: {error}")],
    })
}

/// Lists the calls whose results can never arrive, and the invocations without a deployment. All partitions must serve.
async fn find_lost_calls<O: Operator>(operator: &mut O, partitions: u32) -> Result<LostCalls, O::Error> {
    let mut all = LostCalls::default();
    let mut report_at = now() + SEARCH_REPORT_INTERVAL;
    for partition in 0..partitions {
        let mut next = Some(FindLostCalls { partition, ..FindLostCalls::default() });
        while let Some(page) = next {
            if now() > report_at {
                operator.report(&Progress::Searching { percent: partition * 100 / partitions });
                report_at = now() + SEARCH_REPORT_INTERVAL;
            }
            let found = operator.lost_calls(page).await?;
            all.calls.extend(found.calls);
            all.stranded.extend(found.stranded);
            next = found.next.map(|from| FindLostCalls { partition, from });
        }
    }
    Ok(all)
}

struct Procedure<'a, O> {
    operator: &'a mut O,
    /// What the operator has confirmed, without the partitions that are recovered by now.
    confirmed: CarryOutPlan,
    confirmed_moves: Vec<MovedNode>,
    /// All reports since the last step. Leaders that take turns in vain only repeat them.
    reported: Vec<Progress>,
    advanced_at: Instant,
    has_asked: bool,
    /// The destinations of backups that were listed. The recovered metadata may lack one that a node still knew.
    backup_urls: Vec<String>,
    done: Recovered,
}

impl<O: Operator> Procedure<'_, O> {
    /// Takes the next step of `plan`, or waits a moment. Returns whether the recovery is complete.
    async fn step(&mut self, plan: &RecoveryPlan) -> Result<bool, Stop<O::Error>> {
        if let Some(server) = check(plan)? {
            if self.ask(plan).await? {
                self.recover_metadata(plan, server).await?;
            }
        } else if moved_nodes(plan).next().is_some() {
            self.continue_moved_nodes(plan).await?;
        } else if !plan.unexamined.is_empty() {
            self.wait(Progress::Retrying(plan.unexamined.clone())).await?;
        } else if !self.covers(plan) {
            self.ask(plan).await?;
        } else if self.has_work(plan) {
            self.carry_out().await?;
        } else if let Some(progress) = awaited(plan, &self.reported) {
            self.wait(progress).await?;
        } else {
            match find_lost_calls(self.operator, plan.partition_count).await {
                Ok(found) => {
                    self.done.lost_calls = found.calls;
                    self.done.stranded = found.stranded;
                    return Ok(true);
                }
                Err(error) => self.wait(Progress::Retrying(error.to_string())).await?,
            }
        }
        Ok(false)
    }

    fn covers(&self, plan: &RecoveryPlan) -> bool {
        changes(plan).all(|partition| is_covered(partition, &self.confirmed.partitions))
    }

    /// Whether a log can continue now, or an empty node needs the name of a lost one.
    fn has_work(&self, plan: &RecoveryPlan) -> bool {
        let is_confirmed =
            |name: &str| self.confirmed.missing.iter().any(|node| node.is_name_taken && node.name == name);
        let needs_name = plan.missing.iter().any(|node| node.is_name_taken && is_confirmed(&node.name));
        changes(plan).any(|partition| partition.step() == Step::Continue || needs_name)
    }

    /// Has `plan` confirmed. Returns `false` if a node has returned meanwhile, so that another plan is needed.
    async fn ask(&mut self, plan: &RecoveryPlan) -> Result<bool, Stop<O::Error>> {
        if self.has_asked {
            self.operator.report(&Progress::PlanChanged);
        }
        self.has_asked = true;
        self.confirmed.partitions.clear();
        let backups = find_backups(self.operator, self.backup_urls.clone()).await;
        self.backup_urls.clone_from(&backups.urls);
        if !self.operator.confirm(plan, &backups) {
            return Err(Stop::NotConfirmed);
        }
        self.advance();
        let current = self.plan().await?;
        check(&current)?;
        let mut returned: Vec<String> = plan.missing.iter().map(|node| node.name.clone()).collect();
        returned.retain(|name| current.missing.iter().all(|node| node.name != *name));
        if !returned.is_empty() {
            self.operator.report(&Progress::Returned(returned));
            return Ok(false);
        }
        self.confirmed.partitions = changes(plan).cloned().collect();
        self.confirmed.missing.clone_from(&plan.missing);
        self.confirmed_moves = moved_nodes(plan).cloned().collect();
        Ok(true)
    }

    /// Lets the nodes at new addresses join before anything is lost, because they may have the best copies.
    async fn continue_moved_nodes(&mut self, plan: &RecoveryPlan) -> Result<(), Stop<O::Error>> {
        let is_confirmed = moved_nodes(plan).all(|node| self.confirmed_moves.contains(node));
        if !is_confirmed && !self.ask(plan).await? {
            return Ok(());
        }
        // The operator has seen only the moves.
        self.confirmed.partitions.clear();
        let refusal = self.confirm_moves(plan).await.pop();
        self.wait(Progress::Retrying(refusal.unwrap_or_else(|| "the moved nodes are joining".to_owned()))).await
    }

    /// Tells the waiting nodes of `plan` that the operator has confirmed their moves. Returns the errors.
    async fn confirm_moves(&self, plan: &RecoveryPlan) -> Vec<String> {
        let confirmed: Vec<&MovedNode> = moved_nodes(plan).filter(|node| self.confirmed_moves.contains(node)).collect();
        let mut errors = Vec::new();
        for node in confirmed {
            let request = MoveConfirmation { address: node.address.clone() };
            if let Err(error) = self.operator.confirm_move(request).await {
                errors.push(format!("{}: {error}", node.name));
            }
        }
        errors
    }

    /// Orders the recovery, and waits until the nodes that ran before have joined again. A plan without them would
    /// overlook their copies.
    async fn recover_metadata(&mut self, plan: &RecoveryPlan, server: &MetadataHolding) -> Result<(), Stop<O::Error>> {
        let order = RecoverMetadata { node: server.node, fingerprint: server.fingerprint, last: server.last };
        let fingerprint = match self.operator.recover_metadata(order).await {
            Ok(recovered) => recovered.fingerprint,
            Err(error) => return self.wait(Progress::Retrying(error.to_string())).await,
        };
        let mut awaited = [&plan.running[..], &plan.starting].concat();
        awaited.extend(moved_nodes(plan).map(|node| node.name.clone()));
        awaited.sort_unstable();
        awaited.dedup();
        let mut errors = Vec::new();
        while !awaited.is_empty() {
            self.wait_despite(Progress::Restarting(awaited.clone()), &errors).await?;
            let current =
                match self.operator.plan(PlanOptions { without_snapshots: true, accepts_unproven: false }).await {
                    Ok(current) => current,
                    Err(error) => {
                        errors = vec![error.to_string()];
                        continue;
                    }
                };
            let silent = current.missing.iter().filter(|node| awaited.contains(&node.name));
            errors = silent.map(|node| format!("{}: {}", node.name, node.error)).collect();
            errors.extend(Some(current.unexamined.clone()).filter(|reason| !reason.is_empty()));
            match metadata_outcome(&current.metadata.clone().unwrap_or_default(), server, fingerprint) {
                MetadataOutcome::Pending => {}
                MetadataOutcome::Recovered => {
                    // Not earlier, because the nodes would contact the former addresses as members.
                    errors.extend(self.confirm_moves(&current).await);
                    awaited.retain(|name| !current.running.contains(name));
                }
                MetadataOutcome::Skipped => return Err(Stop::Skipped(server.name.clone())),
            }
        }
        self.done.metadata_from = Some(server.name.clone());
        Ok(())
    }

    async fn carry_out(&mut self) -> Result<(), Stop<O::Error>> {
        let recovered = match self.operator.carry_out(self.confirmed.clone()).await {
            Ok(reply) => reply.partitions,
            Err(error) => return self.wait(Progress::Retrying(error.to_string())).await,
        };
        if recovered.is_empty() {
            return self.wait(Progress::Preparing).await;
        }
        let is_left = |confirmed: &PartitionPlan| recovered.iter().all(|done| done.partition != confirmed.partition);
        self.confirmed.partitions.retain(is_left);
        self.done.partitions.retain(is_left);
        self.done.partitions.extend(recovered);
        self.advance();
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// Asks for the current plan until a node answers.
    async fn plan(&mut self) -> Result<RecoveryPlan, Stop<O::Error>> {
        loop {
            match self.operator.plan(self.confirmed.options.unwrap_or_default()).await {
                Ok(plan) => return Ok(plan),
                Err(error) => self.wait(Progress::Retrying(error.to_string())).await?,
            }
        }
    }

    async fn wait(&mut self, progress: Progress) -> Result<(), Stop<O::Error>> {
        self.wait_despite(progress, &[]).await
    }

    /// Waits a moment. `errors` are expected while nodes restart, so only a timeout reports them.
    async fn wait_despite(&mut self, progress: Progress, errors: &[String]) -> Result<(), Stop<O::Error>> {
        self.report(&progress);
        if now() > self.advanced_at + STALL_MAX {
            return Err(Stop::TimedOut { progress, errors: errors.to_vec() });
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }

    fn report(&mut self, progress: &Progress) {
        if !self.reported.contains(progress) {
            self.operator.report(progress);
            self.reported.push(progress.clone());
            self.advanced_at = now();
        }
    }

    fn advance(&mut self) {
        self.reported.clear();
        self.advanced_at = now();
    }
}

/// What the partitions of a plan without work wait for, if possible one that has news. `None` if all of them serve.
fn awaited(plan: &RecoveryPlan, reported: &[Progress]) -> Option<Progress> {
    if let Some(partition) = changes(plan).next() {
        return Some(Progress::NeedsNodes { running: partition.replicas.len(), needed: partition.write_quorum });
    }
    let mut states = plan.partitions.iter().map(|partition| Progress::Partitions {
        count: plan.partitions.len(),
        example: partition.partition,
        waits_for: partition.waits_for.clone(),
    });
    states.clone().find(|state| !reported.contains(state)).or_else(|| states.next())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests;
