//! Logs and counts the problems of the cluster, and records them in its history.
//!
//! Only the node that leads the metadata plane logs and counts, so that each problem is logged once in the cluster.
//! Servers that reach no leader do it, too. Each node with an admin API has a history. Start at [`run`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{now, sleep_until};
use abide_rpc::proto::cluster::{Problem, Tolerance};
use abide_types::Role;
use metrics::gauge;
use tokio_util::sync::CancellationToken;

use crate::cluster;
use crate::problems::report::Severity;
use crate::state::{Member, NodeState};

/// How often the cluster is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A cluster that is starting has problems that solve themselves.
const FIRST_CHECK_AFTER: Duration = Duration::from_secs(10);

/// Logs and records each problem when it appears and when it is resolved.
pub async fn run(state: Arc<NodeState>, stop: CancellationToken) {
    let Some(member) = state.member.get() else {
        return;
    };
    show_tolerance(None);
    let has_history = state.config.roles.contains(&Role::Admin);
    let mut check_at = now() + FIRST_CHECK_AFTER;
    let mut logged: Vec<Problem> = Vec::new();
    let mut recorded: Vec<Problem> = Vec::new();
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep_until(check_at) => check_at = now() + CHECK_INTERVAL,
        }
        let leads = speaks_for_cluster(&state, member);
        if !leads {
            count(&logged, &[]);
            logged.clear();
        }
        if !leads && !has_history {
            show_tolerance(None);
            continue;
        }
        let status = cluster::current(&state, member, false).await;
        show_tolerance(status.tolerance);
        let found = status.problems;
        if leads {
            count(&logged, &found);
            for_each_change(&logged, &found, log);
            logged.clone_from(&found);
        }
        if has_history {
            for_each_change(&recorded, &found, |problem, resolved| {
                state.history.problem_changed(problem, resolved);
            });
            recorded = found;
        }
    }
}

fn show_tolerance(tolerance: Option<Tolerance>) {
    for (unit, count) in [
        ("nodes", tolerance.map(|tolerance| tolerance.nodes)),
        ("zones", tolerance.and_then(|tolerance| tolerance.zones)),
    ] {
        gauge!("abide_cluster_tolerance", "unit" => unit).set(count.map_or(-1.0, f64::from));
    }
}

fn speaks_for_cluster(state: &NodeState, member: &Member) -> bool {
    let health = member.controller.health().borrow().clone();
    state.server.get().is_some_and(|server| {
        let leader = *server.leader().borrow();
        let leader = leader.and_then(|leader| health.get(&leader));
        server.is_leader() || leader.is_none_or(|health| health.is_dead())
    })
}

/// Calls `change` for each problem that appeared, with `false`, and for each that is resolved, with `true`.
fn for_each_change(known: &[Problem], found: &[Problem], change: impl Fn(&Problem, bool)) {
    let contains = |problems: &[Problem], problem: &Problem| {
        let same = |other: &Problem| other.code == problem.code && other.subjects == problem.subjects;
        problems.iter().any(same)
    };
    for problem in found.iter().filter(|problem| !contains(known, problem)) {
        change(problem, false);
    }
    for problem in known.iter().filter(|problem| !contains(found, problem)) {
        change(problem, true);
    }
}

fn log(problem: &Problem, resolved: bool) {
    let Problem { severity, code, message, .. } = problem;
    if resolved { tracing::info!(code, "resolved: {message}") } else { tracing::warn!(severity, code, "{message}") }
}

fn count(former: &[Problem], problems: &[Problem]) {
    for problem in former.iter().chain(problems) {
        let Problem { severity, code, advice, .. } = problem.clone();
        let same = |problem: &Problem| problem.severity == severity && problem.code == code && problem.advice == advice;
        let exists = problems.iter().any(same);
        gauge!("abide_cluster_problem", "severity" => severity, "code" => code, "advice" => advice)
            .set(f64::from(u8::from(exists)));
    }
    for severity in Severity::ALL {
        let name = severity.name();
        let same = |problem: &&Problem| problem.severity == name;
        let count = problems.iter().filter(same).count();
        gauge!("abide_cluster_problems", "severity" => name).set(f64::from(u32::try_from(count).unwrap_or(u32::MAX)));
    }
}
