//! Runs the commands that the problems in a status advise. Start at [`follow_advice`].

use abide_clock::now;
use abide_rpc::proto::cluster::Problem;
use abide_rpc::proto::operations::GetHoldings;
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_rpc::proto::recovery::PlanOptions;
use abide_types::ReplicationSpec;

use super::commands::{command, return_to_defaults};
use super::operator::{NOTICED_AFTER, Operator};
use crate::control::hosts::HostId;
use crate::control::node::node_name;
use crate::control::scenario::RECOVERY_MAX;
use crate::coverage;
use crate::partitions::operators::machines::{forced_removal, lose_machine};
use crate::partitions::operators::requests::{Answer, Command, wait_for_drain, wait_for_status, wait_until_healthy};
use crate::world::Violation;

/// An advised command that changes the cluster.
#[derive(Debug)]
enum Advised {
    Command(Command),
    /// `nodes drain NODE --wait`.
    Drain(String),
    /// A recovery can lose data, so this scenario runs it only up to its confirmation.
    Recover,
}

/// The commands in the advice of a problem, in their order.
fn advised(problem: &Problem) -> Vec<Advised> {
    let change = |change, node: &str, force| {
        let nodes = vec![node.to_owned()];
        Some(Advised::Command(Command::Nodes { change, nodes, force }))
    };
    let parse = |quoted: &str| {
        let words: Vec<&str> = quoted.strip_prefix("abidectl ")?.split(' ').collect();
        match words[..] {
            ["nodes", "remove", node] => change(Change::Remove, node, false),
            ["nodes", "remove", node, "--force"] => change(Change::Remove, node, true),
            ["nodes", "undrain", node] => change(Change::Activate, node, false),
            ["nodes", "drain", node] => change(Change::Drain, node, false),
            ["nodes", "drain", node, "--wait"] => Some(Advised::Drain(node.to_owned())),
            ["metadata-server", "add-node", node] => change(Change::GiveVote, node, false),
            ["metadata-server", "remove-node", node] => change(Change::TakeVote, node, false),
            ["config", "set", "--replication", text] => {
                let wanted: ReplicationSpec = text.parse().ok()?;
                Some(Advised::Command(Command::Replication(wanted.replicas.into(), wanted.write_quorum.into())))
            }
            ["recover"] => Some(Advised::Recover),
            _ => None,
        }
    };
    let quoted = problem.advice.split('`').skip(1).step_by(2);
    quoted.filter_map(parse).collect()
}

/// Follows the advice of a random problem that names a command. It must be accepted, and the problem must end.
pub(super) fn follow_advice(operator: &mut Operator<'_>) -> Result<(), Violation> {
    let mut problems = operator.status()?.unwrap_or_default().problems;
    problems.retain(|problem| !advised(problem).is_empty());
    let Some(problem) = operator.cluster.random().pick(&problems) else {
        return Ok(());
    };
    tracing::info!(problem.code, problem.advice, "follow the advice");
    let mut has_changed = false;
    for step in advised(problem) {
        has_changed |= matches!(step, Advised::Command(_));
        if !insist(operator, problem, &step)? {
            return Ok(());
        }
    }
    let Some(via) = operator.entry().filter(|_| has_changed) else {
        return Ok(());
    };
    let ended = problem.clone();
    wait_for_status(operator.cluster, via, move |problem| {
        (&problem.code, &problem.subjects) == (&ended.code, &ended.subjects)
    })
}

/// Repeats a step while status advises it. Returns `false` if the advice has changed before the step was accepted.
fn insist(operator: &mut Operator<'_>, problem: &Problem, step: &Advised) -> Result<bool, Violation> {
    // Status and the command see the cluster at different moments, so one refusal proves nothing.
    let deadline = now() + RECOVERY_MAX / 3;
    loop {
        let answer = run(operator, step)?;
        if answer == Answer::Accepted {
            return Ok(true);
        }
        operator.cluster.run_for(NOTICED_AFTER)?;
        let problems = operator.status()?.unwrap_or_default().problems;
        let is_same = |other: &Problem| (&other.code, &other.advice) == (&problem.code, &problem.advice);
        if !problems.iter().any(is_same) {
            return Ok(false);
        }
        if deadline < now() {
            let Problem { code, advice, .. } = problem;
            return Err(Violation(format!("the problem {code} advises '{advice}', but {step:?} ends with {answer:?}")));
        }
    }
}

fn run(operator: &mut Operator<'_>, step: &Advised) -> Result<Answer, Violation> {
    let via = operator.some_entry()?;
    let ctl = operator.cluster.ctl(via);
    let is_needed = match step {
        Advised::Command(advised) => return command(operator, advised),
        Advised::Drain(node) => {
            start_awaited_nodes(operator, via, node)?;
            return wait_for_drain(operator.cluster, via, node).map(|()| Answer::Accepted);
        }
        Advised::Recover => {
            let plan = operator.cluster.ask(ctl.plan_recovery(PlanOptions::default()))?;
            plan.map(|plan| plan.metadata.is_some_and(|servers| !servers.quorum) || !plan.partitions.is_empty())
        }
    };
    Ok(match is_needed {
        Ok(true) => Answer::Accepted,
        Ok(false) => Answer::Refused("there is nothing to recover".to_owned()),
        Err(error) => Answer::Unknown(error.message().to_owned()),
    })
}

/// Starts the stopped nodes that `nodes drain --wait` names as the reason for its wait.
fn start_awaited_nodes(operator: &mut Operator<'_>, via: HostId, drained: &str) -> Result<(), Violation> {
    let request = GetHoldings { node: drained.to_owned() };
    let held = operator.cluster.ctl(via).call(|to| async { OperationsClient::new(to).node_holdings(request).await });
    let held = operator.cluster.ask(held)?.unwrap_or_default();
    let view = operator.cluster.checks().newest_view();
    for host in 0..operator.cluster.count() {
        let member = view.nodes.by_name(&node_name(host));
        if member.is_some_and(|(node, _)| held.waits.iter().any(|obstacle| obstacle.node == node.0)) {
            operator.cluster.start(host);
        }
    }
    Ok(())
}

/// Loses machines one after the other, each as soon as status is healthy. The operator removes the
/// lost node, which must be accepted, and starts a new one.
pub(super) fn replace_machines(operator: &mut Operator<'_>, count: usize) -> Result<(), Violation> {
    return_to_defaults(operator)?;
    let hosts = operator.cluster.random().sample(operator.running(), count);
    for host in hosts {
        let via = (host + 1) % operator.cluster.count();
        wait_until_healthy(operator.cluster, via, 0)?;
        coverage::count_fault();
        lose_machine(operator.cluster, operator.parts, host)?;
        forced_removal(host).insist(operator.cluster, via)?;
        operator.retire()?;
        operator.expect_service(&format!("the removal of the lost host {host}"))?;
        operator.repair()?;
    }
    Ok(())
}
