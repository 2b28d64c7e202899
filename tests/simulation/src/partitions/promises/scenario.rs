//! The steps of the operator, and a run of random ones. Start at [`run`].

use abide_rpc::proto::operations::change_node::Change;

use super::operator::{NOTICED_AFTER, Operator};
use super::{advice, backups, commands, moves, resources, tolerance};
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::partitions::faults::Faults;
use crate::partitions::node::engine::Engine;
use crate::partitions::operators::backups::restore_backup;
use crate::partitions::operators::directories::put_back;
use crate::partitions::operators::losses::{wait_for_snapshots, wait_until_trimmed};
use crate::partitions::operators::recover_logs::recover_all;
use crate::partitions::operators::requests::Command;
use crate::partitions::operators::waits::{MOVED_MAX, wait_until_complete};
use crate::partitions::scenario::run_settled;
use crate::partitions::settings::Settings;
use crate::partitions::workload::clients::Traffic;
use crate::random::Random;
use crate::world::Violation;

/// The number of random steps in a run.
const STEPS: usize = 9;

/// What the operator does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Runs a random command.
    Command,
    /// Runs a random command while a node is frozen or restarts.
    CommandAmidFault,
    /// Drains the node on a host.
    Drain(HostId),
    /// Fails as many nodes or zones as status allows.
    FailAsClaimed,
    /// Fails a node, whatever status says.
    Fail(HostId),
    /// Runs the commands that a problem advises.
    FollowAdvice,
    /// Starts all nodes.
    Repair,
    /// Starts another node, and does not wait for it.
    AddNode,
    /// Sets a number of replicas and a write quorum with `--wait`, and destroys as many disks as they allow.
    LoseDisksAfterWait(u32, u32),
    /// Loses two machines, each as soon as status is healthy, and replaces them.
    ReplaceMachines,
    /// Adds a node, which fails during its first copy.
    FailNewcomer,
    /// Drains a node, and fails a node that takes its place.
    FailSuccessor,
    /// Injects faults and commands that overlap.
    Storm,
    /// Restarts all running nodes in new zones.
    Relocate,
    /// Restarts a node as a pure metadata server.
    DropRoles,
    /// Moves replicas while the disks are small.
    UseSmallDisks,
    /// Makes a backup, and deletes the previous one.
    ReplaceBackup,
    /// Makes a backup, loses all machines, and restores it.
    RestoreBackup,
    /// Copies all directories, and puts them back later.
    PutBack,
    /// Loses the disks of two nodes and all metadata but that of one, and recovers the metadata and the logs.
    Recover,
}

/// Runs one seed.
///
/// # Errors
/// A promise was broken, another rule did not hold, or code panicked.
pub fn run(seed: u64) -> Result<(), Violation> {
    let random = Random::new(seed, "operator");
    let founders = random.one_of([1, 1, 3, 3, 4, 5, 5]);
    let steps = (0..STEPS).flat_map(|_| random_steps(&random, founders));
    run_steps(seed, founders, &steps.collect::<Vec<_>>())
}

/// One step, or a few that belong together.
fn random_steps(random: &Random, founders: usize) -> Vec<Step> {
    match random.index(31) {
        0..=4 => vec![Step::Command],
        5 | 6 => vec![Step::Command, Step::FailAsClaimed],
        7 => vec![Step::CommandAmidFault],
        8..=10 => vec![Step::FailAsClaimed, Step::Command],
        11 => vec![Step::Fail(random.index(founders)), Step::FollowAdvice],
        12 | 13 => vec![Step::FollowAdvice],
        14..=16 => vec![Step::Repair],
        17 => vec![Step::AddNode],
        18 | 19 => {
            let (replicas, write_quorum) = random.one_of([(3, 2), (3, 2), (2, 2), (3, 3), (5, 3)]);
            vec![Step::LoseDisksAfterWait(replicas, write_quorum)]
        }
        20 => vec![Step::ReplaceMachines],
        21 => vec![Step::FailNewcomer],
        22 => vec![Step::FailSuccessor],
        23 => vec![Step::Relocate],
        24 => vec![Step::DropRoles, Step::FailAsClaimed],
        25 => vec![Step::UseSmallDisks],
        26 | 27 => vec![Step::ReplaceBackup],
        28 => vec![Step::PutBack],
        29 => vec![random.one_of([Step::Recover, Step::Recover, Step::RestoreBackup])],
        _ => vec![Step::Storm],
    }
}

/// Creates a cluster of `founders` nodes and takes the steps while clients call it. In the end, the operator repairs
/// the cluster. It must then reach its best tolerance, take snapshots, trim its logs, and have done all work once.
///
/// # Errors
/// A promise was broken, another rule did not hold, or code panicked.
pub fn run_steps(seed: u64, founders: usize, steps: &[Step]) -> Result<(), Violation> {
    let changes_history = steps.contains(&Step::PutBack) || steps.contains(&Step::Recover);
    run_settled(Settings::operated(seed, founders, changes_history), |cluster, parts| {
        // The partitions need something to copy, and all metadata servers their votes.
        cluster.run_for(NOTICED_AFTER)?;
        parts.clients.set_traffic(Traffic::Slow);
        let mut operator = Operator::new(cluster, parts);
        for step in steps {
            tracing::info!(?step, "the operator takes a step");
            take(&mut operator, *step)?;
            // The next step meets any phase of the moves that this one has caused.
            let pause = operator.cluster.random().one_of([1, 300, 1500]);
            let pause = operator.cluster.random().millis(0..pause);
            operator.cluster.run_for(pause)?;
        }
        commands::return_to_defaults(&mut operator)?;
        resources::expect_best_tolerance(&mut operator)?;
        backups::expect_restorable(&mut operator)?;
        wait_for_snapshots(cluster, parts)?;
        wait_until_trimmed(cluster, parts)
    })
}

fn take(operator: &mut Operator<'_>, step: Step) -> Result<(), Violation> {
    match step {
        Step::Command => commands::any_command(operator),
        Step::CommandAmidFault => commands::command_amid_fault(operator),
        Step::Drain(host) => commands::command(operator, &Command::node(Change::Drain, host)).map(drop),
        Step::FailAsClaimed => tolerance::fail_as_claimed(operator),
        Step::Fail(host) => operator.fail(&[host]),
        Step::FollowAdvice => advice::follow_advice(operator),
        Step::Repair => operator.repair(),
        Step::AddNode => {
            if operator.cluster.count() < operator.parts.engines.len() {
                operator.cluster.add_node();
            }
            Ok(())
        }
        Step::LoseDisksAfterWait(replicas, write_quorum) => {
            tolerance::lose_disks_after_wait(operator, (replicas, write_quorum))
        }
        Step::ReplaceMachines => advice::replace_machines(operator, 2),
        Step::FailNewcomer => moves::fail_newcomer(operator),
        Step::FailSuccessor => moves::fail_successor(operator),
        Step::Storm => storm(operator),
        Step::Relocate => resources::relocate(operator),
        Step::DropRoles => resources::drop_roles(operator),
        Step::UseSmallDisks => resources::use_small_disks(operator),
        Step::ReplaceBackup => backups::replace_backup(operator),
        Step::RestoreBackup => {
            prepare_loss(operator)?;
            // The new cluster gives out the same IDs.
            operator.retired.clear();
            restore_backup(operator.cluster, operator.parts)
        }
        Step::PutBack => prepare_loss(operator).and_then(|()| put_back(operator.cluster, operator.parts)),
        Step::Recover => {
            prepare_loss(operator)?;
            let survivor = operator.some_entry()?;
            recover_all(operator.cluster, operator.parts, survivor)
        }
    }
}

/// Waits until any machine can be lost, and until a new replica needs more than the log.
fn prepare_loss(operator: &mut Operator<'_>) -> Result<(), Violation> {
    commands::return_to_defaults(operator)?;
    wait_until_trimmed(operator.cluster, operator.parts)?;
    wait_until_complete(operator.cluster, operator.parts, MOVED_MAX)
}

fn storm(operator: &mut Operator<'_>) -> Result<(), Violation> {
    // The faults of links need two nodes.
    operator.grow_to(2)?;
    let parts = operator.parts;
    Faults::new(parts).storm(operator.cluster, parts, 8)?;
    let cluster = &mut *operator.cluster;
    cluster.wait("a node did not restart", RECOVERY_MAX, |_| !parts.engines.iter().any(Engine::is_stopping))?;
    cluster.finish_commands()?;
    // A frozen node continues within this time.
    cluster.run_for(NOTICED_AFTER)?;
    operator.is_uncertain = true;
    operator.repair()
}
