//! Calls a service whose processes dial in, while the nodes that hold their tunnels fail. Start at [`run`].
//!
//! The runners are those of `abide run --connect`. Each call must return its result, and no program may get more
//! attempts at once than its runner has slots. [`run_planned`] has only planned changes, which must repeat no step.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use abide_dial_in::{Event, Runner, RunnerOptions};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::node::tunnels::connect_key;
use super::operators::commands::drain;
use super::parts::{self, Parts};
use super::services::catalogue::RUNNERS;
use super::services::endpoint::{Endpoint, Load};
use super::services::handlers::{TOIL_STEP_MILLIS_MAX, TOIL_STEPS};
use super::settings::Settings;
use super::workload::clients::Traffic;
use super::workload::renders::{render, toil};
use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::control::scenario::RECOVERY_MAX;
use crate::random::Random;
use crate::world::Violation;

const ZONES: [&str; 3] = ["eu.a", "eu.b", "eu.c"];
const PARTITIONS: u16 = 3;
const RUNNERS_COUNT: usize = 2;
/// The calls of one round, which keep the runners busy beyond the start of its fault.
const CALLS: usize = 24;
/// Longer than nodes wait for a ping, so that they give up a silent holder.
const SILENT_FOR: Duration = Duration::from_secs(7);

/// How a holder is lost.
#[derive(Debug, Clone, Copy)]
pub enum Loss {
    /// Its process is killed, and stays down until the calls have ended.
    Kill,
    /// It hands its work over and restarts.
    Restart,
    /// Its process is suspended for a while.
    Freeze,
    /// It reaches no other machine for a while.
    Isolation,
}

/// A runner, as the scenario sees it.
struct Started {
    /// The host that has last accepted its tunnel.
    holder: Arc<Mutex<Option<HostId>>>,
    load: Arc<Mutex<Load>>,
}

/// Sends calls before any runner exists, and then loses the holder of the first runner once for each of `losses`.
///
/// # Errors
/// A call was lost, a runner got too many attempts or none, or another rule did not hold.
pub fn run(seed: u64, slots: Option<NonZeroU32>, losses: &[Loss]) -> Result<(), Violation> {
    let random = Random::new(seed, "runners");
    let settings = Settings {
        latency: random.millis(0..10),
        has_runners: true,
        ..Settings::located(seed, ZONES.to_vec(), PARTITIONS)
    };
    parts::run(settings, |cluster, parts| {
        parts.clients.set_traffic(Traffic::Paused);
        let early = cluster.begin(render(parts.clients.clone(), CALLS));
        cluster.run_for(Duration::from_secs(2))?;
        let runners = Vec::from_iter((0..RUNNERS_COUNT).map(|number| start_runner(cluster, parts, number, slots)));
        cluster.finish(early)?;
        for loss in losses {
            let calls = cluster.begin(render(parts.clients.clone(), CALLS));
            cluster.run_for(random.millis(50..250))?;
            let holder = runners[0].holder.lock().ok_or_else(|| Violation("the runner has no tunnel".to_owned()))?;
            lose(cluster, parts, holder, *loss)?;
            cluster.finish(calls)?;
            if !cluster.is_started(holder) {
                cluster.start(holder);
            }
            cluster.settle(RECOVERY_MAX)?;
            cluster.wait("the runner has no tunnel", RECOVERY_MAX, |_| runners[0].holder.lock().is_some())?;
        }
        let is_wrong = |load: &Load| load.begun == 0 || slots.is_some_and(|slots| load.most != slots.get());
        match runners.iter().map(|runner| *runner.load.lock()).find(is_wrong) {
            Some(load) => Err(Violation(format!("a runner with the slots {slots:?} has had {load:?}"))),
            None => Ok(()),
        }
    })
}

/// Restarts each node and drains one, while steps run at a direct deployment and at runners with free slots.
///
/// # Errors
/// A step has not run exactly once, or another rule did not hold.
pub fn run_planned(seed: u64) -> Result<(), Violation> {
    let random = Random::new(seed, "planned");
    let settings = Settings {
        latency: random.millis(0..10),
        has_runners: true,
        has_operators: true,
        is_bidirectional: seed.is_multiple_of(2),
        ..Settings::located(seed, [ZONES.as_slice(), &["eu.d"]].concat(), PARTITIONS)
    };
    let runners_stream = settings.is_bidirectional;
    parts::run(settings, |cluster, parts| {
        parts.clients.set_traffic(Traffic::Paused);
        for number in 0..RUNNERS_COUNT {
            start_runner(cluster, parts, number, NonZeroU32::new(CALLS as u32));
        }
        // Without a stream, their long steps would exceed the abort timeout.
        let mut calls = Vec::from_iter(
            runners_stream.then(|| cluster.begin(toil(parts.clients.clone(), "Render/toil", CALLS / 2))),
        );
        for host in 0..cluster.count() {
            calls.push(cluster.begin(toil(parts.clients.clone(), "Programs/toil", CALLS / 2)));
            cluster.run_for(random.millis(50..2000))?;
            lose(cluster, parts, host, Loss::Restart)?;
            if !cluster.is_started(host) {
                cluster.start(host);
            }
            cluster.settle(RECOVERY_MAX)?;
        }
        drain(cluster, parts, random.index(ZONES.len()))?;
        let longest_call = Duration::from_millis(TOIL_STEP_MILLIS_MAX) * TOIL_STEPS;
        cluster.wait("the calls did not end", longest_call, |_| calls.iter().all(JoinHandle::is_finished))?;
        calls.into_iter().try_for_each(|calls| cluster.finish(calls))
    })
}

fn lose(cluster: &mut ControlPlane, parts: &Parts, holder: HostId, loss: Loss) -> Result<(), Violation> {
    tracing::info!(holder, ?loss, "losing a holder");
    match loss {
        Loss::Kill => cluster.kill(holder),
        Loss::Restart => {
            parts.engines[holder].restart_gracefully();
            cluster.wait("the node does not stop", RECOVERY_MAX, |_| !parts.engines[holder].is_stopping())?;
        }
        Loss::Freeze => {
            cluster.freeze(holder, SILENT_FOR);
            cluster.run_for(SILENT_FOR)?;
        }
        Loss::Isolation => {
            cluster.set_isolated(holder, true);
            cluster.run_for(SILENT_FOR)?;
            cluster.set_isolated(holder, false);
        }
    }
    Ok(())
}

fn start_runner(cluster: &ControlPlane, parts: &Parts, number: usize, slots: Option<NonZeroU32>) -> Started {
    let streams = &parts.surroundings.streams;
    let address = format!("runner{number}:9080");
    let started = Started { holder: Arc::default(), load: Arc::default() };
    let program = Endpoint {
        ledger: parts.ledger.clone(),
        visits: parts.surroundings.visits.clone(),
        random: Arc::new(Random::new(parts.settings().seed, &address)),
        broken_attempts: 0.0,
        load: Some(Arc::clone(&started.load)),
    };
    cluster.begin(program.serve(streams.listen(cluster.outside(), address.clone())));
    let key = connect_key(&cluster.checks().newest_view(), ZONES.len());
    let dialer = streams.dialer(cluster.outside());
    let addresses = key.addresses.clone();
    let holder = Arc::clone(&started.holder);
    let checks = cluster.checks().clone();
    let runner = Runner::new(RunnerOptions {
        key,
        name: RUNNERS.to_owned(),
        id: address.clone(),
        slots,
        cluster: Arc::clone(&dialer),
        program: dialer,
        address,
        path: String::new(),
    });
    cluster.begin(async move {
        let on_event = |event: Event<'_>| {
            *holder.lock() = match event {
                Event::Connected(address) => addresses.iter().position(|known| known == address),
                Event::Disconnected(..) => None,
            };
        };
        checks.fail(format!("a runner was rejected: {}", runner.run(on_event).await));
    });
    started
}
