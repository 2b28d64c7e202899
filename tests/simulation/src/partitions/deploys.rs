//! Deploys a service again and again at one address, under load and faults. Start at [`run`].
//!
//! Each attempt reaches a random process, so it can meet older or newer code than the attempt before. The handler stores
//! the code version that it sees in its first step, and compares it at each replay.

use std::time::Duration;

use abide_metadata::{Txn, keys};
use tokio::task::JoinHandle;

use super::faults::Faults;
use super::node::engine::Engine;
use super::parts::{self, Parts};
use super::scenario::{check_work, compare_replicas};
use super::services::catalogue;
use super::settings::Settings;
use super::workload::checkouts::check_out;
use super::workload::clients::Traffic;
use crate::control::cluster::ControlPlane;
use crate::control::scenario::RECOVERY_MAX;
use crate::random::Random;
use crate::world::Violation;

const PROCESSES: usize = 3;
/// The versions after the first, in the order of their deploys. The second deploy is a rollback, during which the
/// invocations of version 2 find no process that knows them.
const DEPLOYS: [u32; 4] = [2, 1, 3, 4];
/// The calls that begin with each change.
const CALLS: usize = 3;
/// These calls begin within this time.
const CALLS_WITHIN_MS: u64 = 300;

/// Runs one seed.
///
/// # Errors
/// An invocation has seen two versions or the wrong one, or another rule did not hold.
pub fn run(seed: u64) -> Result<(), Violation> {
    let settings = Settings { old_version: None, has_operators: false, has_deploys: true, ..Settings::new(seed) };
    parts::run(settings.with_usual_queues(), |cluster, parts| {
        parts.clients.set_traffic(Traffic::Slow);
        let mut rollout = Rollout::start(parts);
        expect_version(cluster, parts, 1)?;
        for version in DEPLOYS {
            rollout.replace_processes(cluster, version)?;
            rollout.switch(cluster, version)?;
            expect_version(cluster, parts, version)?;
        }
        for call in rollout.calls {
            cluster.finish(call)?.map_err(Violation)?;
        }
        check_work(cluster, parts)?;
        compare_replicas(cluster, parts)
    })
}

/// The processes of the service, and the calls that run while they change.
struct Rollout<'a> {
    parts: &'a Parts,
    random: Random,
    faults: Faults,
    /// The highest version that each process knows.
    processes: [u32; PROCESSES],
    calls: Vec<JoinHandle<Result<u32, String>>>,
}

impl<'a> Rollout<'a> {
    fn start(parts: &'a Parts) -> Self {
        let processes = [1; PROCESSES];
        parts.ledger.set_processes(&processes);
        let random = Random::new(parts.settings().seed, "deploys");
        Self { parts, random, faults: Faults::new(parts), processes, calls: Vec::new() }
    }

    fn replace_processes(&mut self, cluster: &mut ControlPlane, version: u32) -> Result<(), Violation> {
        for process in 0..PROCESSES {
            self.processes[process] = version;
            self.parts.ledger.set_processes(&self.processes);
            self.begin_calls(cluster)?;
            self.faults.storm(cluster, self.parts, 2)?;
        }
        settle(cluster, self.parts)
    }

    /// Registers a version, and then restarts a leader. Its orphans have begun under the version before.
    fn switch(&mut self, cluster: &mut ControlPlane, version: u32) -> Result<(), Violation> {
        self.begin_calls(cluster)?;
        let stored = self.parts.surroundings.schema_in(&cluster.newest_view().unwrap_or_default());
        let schema = catalogue::with_checkout(&stored, self.parts.settings(), version).to_json();
        tracing::info!(version, "registering a code version");
        cluster.operate(0, |metadata| async move {
            while metadata.commit(Txn::new().put(keys::SCHEMA, schema.clone())).await.is_err() {}
        })?;
        let leaders = Vec::from_iter(cluster.leaders().into_values());
        if let Some(leader) = self.random.pick(&leaders) {
            self.parts.engines[*leader].restart_gracefully();
        }
        self.begin_calls(cluster)?;
        self.faults.storm(cluster, self.parts, 2)?;
        settle(cluster, self.parts)
    }

    fn begin_calls(&mut self, cluster: &mut ControlPlane) -> Result<(), Violation> {
        for _ in 0..CALLS {
            let delay = self.random.millis(0..CALLS_WITHIN_MS);
            self.calls.push(cluster.begin(check_out(self.parts.clients.clone(), delay)));
        }
        cluster.run_for(Duration::from_millis(CALLS_WITHIN_MS))
    }
}

fn settle(cluster: &mut ControlPlane, parts: &Parts) -> Result<(), Violation> {
    cluster.wait("a node did not restart", RECOVERY_MAX, |_| !parts.engines.iter().any(Engine::is_stopping))?;
    cluster.settle(RECOVERY_MAX)?;
    Ok(())
}

/// Checks that a new call in a settled cluster gets the `registered` version.
fn expect_version(cluster: &mut ControlPlane, parts: &Parts, registered: u32) -> Result<(), Violation> {
    let seen = cluster.ask(check_out(parts.clients.clone(), Duration::ZERO))?.map_err(Violation)?;
    if seen != registered {
        return Err(Violation(format!("a new call has seen version {seen}, but {registered} is registered")));
    }
    Ok(())
}
