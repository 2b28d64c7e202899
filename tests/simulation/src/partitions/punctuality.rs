//! Measures retries at the service while the cluster is calm. Faults can delay or lose any attempt, so only here are
//! their number and their times exact. Start at [`time_retries`].

use std::time::Duration;

use abide_clock::{Instant, now};
use abide_types::Epoch;

use super::operators::waits::{wait_until_complete, wait_until_idle};
use super::parts::Parts;
use super::services::catalogue::LONG_BACK_OFF;
use super::visits::{ATTEMPTS_MAX, Visit};
use crate::control::cluster::ControlPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::world::Violation;

const HANDLER: &str = "Patient/run";
/// How often the leaders are compared.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time that a calm cluster needs at most to commit a failure or to start an attempt, apart from its packets.
const SLACK: Duration = Duration::from_millis(200);
const PACKETS_MAX: u32 = 20;

/// Lets invocations use up their attempts. In half of the runs, a leader is killed meanwhile.
///
/// # Errors
/// A rule did not hold, for example because a retry was early or late.
pub fn time_retries(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    wait_until_idle(cluster, parts)?;
    wait_until_complete(cluster, parts, RECOVERY_MAX)?;
    tracing::info!("measure retries");
    let random = cluster.random();
    let begun = now();
    let calls: Vec<_> = (0..10).map(|_| parts.clients.call(HANDLER, random.millis(0..2000))).collect();
    let mut kill_at = random.chance(0.5).then(|| begun + random.millis(1500..3000));
    let mut known = epochs(cluster);
    let mut failovers = Vec::new();
    while let Some((id, _)) = calls.iter().find(|(_, call)| !call.is_finished()) {
        if begun + RECOVERY_MAX < now() {
            return Err(Violation(format!("the retries of {id} did not end")));
        }
        if kill_at.take_if(|at| *at <= now()).is_some() {
            let leader = cluster.leaders().into_values().next().unwrap_or(0);
            cluster.kill(leader);
            cluster.start(leader);
            failovers.push(now());
        }
        cluster.run_for(INTERVAL)?;
        // The controller can also move a leader for balance.
        if std::mem::replace(&mut known, epochs(cluster)) != known || !cluster.has_all_leaders() {
            failovers.push(now());
        }
    }
    for (id, _) in calls {
        check(parts, &parts.surroundings.visits.of(id), &failovers)
            .map_err(|problem| Violation(format!("{id} {problem}")))?;
    }
    Ok(())
}

fn epochs(cluster: &ControlPlane) -> Vec<Epoch> {
    let view = cluster.newest_view().unwrap_or_default();
    view.partition_table.partitions.values().map(|entry| entry.epoch).collect()
}

fn check(parts: &Parts, visits: &[Visit], failovers: &[Instant]) -> Result<(), String> {
    let settings = parts.settings();
    let slack = SLACK + settings.latency * PACKETS_MAX;
    // The attempts that the cluster must remember, and those of them in which the handler has run.
    let mut attempts = 0_u32;
    let mut runs = 0;
    for (visit, next) in visits.iter().zip(visits.iter().skip(1)) {
        let mut later = failovers.iter().filter(|at| visit.at <= **at + slack);
        if later.any(|at| *at <= visit.at + slack || !visit.has_run) {
            continue;
        }
        attempts += 1;
        runs += u32::from(visit.has_run);
        if runs == ATTEMPTS_MAX {
            return Err(format!("is retried after {runs} committed failures"));
        }
        let doublings = if visit.has_run { runs } else { attempts } - 1;
        let waited = next.at - visit.at;
        let delay = LONG_BACK_OFF * (1 << doublings.min(2));
        let is_calm = failovers.iter().all(|at| next.at + slack < *at);
        let tolerance = if is_calm { Duration::ZERO } else { parts.ledger.tolerance() };
        // The jitter adds up to a third.
        if waited + tolerance < delay || is_calm && delay * 4 / 3 + slack < waited {
            return Err(format!("is retried after {waited:?} instead of {delay:?}"));
        }
    }
    match visits.iter().filter(|visit| visit.has_run).count() as u32 {
        runs if runs < ATTEMPTS_MAX => Err(format!("was given up after {runs} runs")),
        _ => Ok(()),
    }
}
