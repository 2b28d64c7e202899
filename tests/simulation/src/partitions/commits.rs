//! Measures calls on three nodes whose packets and syncs take a fixed time. Computing is free, so a latency divided by
//! that time is a count of commits. Start at [`run`].

use std::time::Duration;

use futures::future::join_all;

use super::parts::{self, Parts};
use super::settings::Settings;
use super::workload::clients::Traffic;
use super::workload::timed::Caller;
use crate::control::cluster::ControlPlane;
use crate::world::Violation;

const ZONES: [&str; 3] = ["eu.a", "eu.b", "eu.c"];
const BALANCED_WITHIN: Duration = Duration::from_secs(120);
/// After this time, the records of a call or a takeover are committed.
const IDLE_AFTER: Duration = Duration::from_millis(700);
const SINGLE_CALLS: usize = 5;
/// How long a load lasts after its warm-up.
const MEASURED: Duration = Duration::from_secs(3);

/// The cluster of a run.
#[derive(Debug, Clone, Copy)]
pub struct Setup {
    /// The number of partitions, which is a multiple of three.
    pub partitions: u16,
    /// The time of a round trip between two nodes.
    pub round_trip: Duration,
    /// The time of a sync of the log.
    pub sync: Duration,
}

/// A cluster without other load. Calls go to a partition that host 0 leads, unless a method says otherwise.
pub struct Timed<'a> {
    /// The nodes.
    pub cluster: &'a mut ControlPlane,
    /// For each node, the caller of a partition that it leads.
    callers: Vec<Caller>,
}

/// Starts a cluster with the default options, and returns what `measure` finds.
///
/// # Errors
/// A rule did not hold, or code panicked.
pub fn run<T>(setup: Setup, measure: impl FnOnce(&mut Timed<'_>) -> Result<T, Violation>) -> Result<T, Violation> {
    let partitions = setup.partitions;
    let latency = setup.round_trip / 2;
    let settings = Settings { latency, is_timed: true, ..Settings::located(0, ZONES.to_vec(), partitions) };
    let mut measured = None;
    parts::run(settings, |cluster, parts| {
        parts.clients.set_traffic(Traffic::Paused);
        cluster.wait("the cluster is not balanced", BALANCED_WITHIN, |cluster| is_balanced(cluster, parts))?;
        cluster.set_exact_delays(&[latency; ZONES.len()]);
        for engine in &parts.engines {
            engine.disk().set_faults(|faults| {
                faults.slow = setup.sync;
                faults.is_exact = true;
            });
        }
        let leaders = cluster.leaders();
        let caller = |host: usize| {
            let (partition, _) = leaders.iter().find(|(_, leader)| **leader == host).expect("each node leads");
            Caller { clients: parts.clients.clone(), host, partition: *partition, partitions }
        };
        let callers = (0..ZONES.len()).map(caller).collect();
        cluster.run_for(IDLE_AFTER)?;
        measured = Some(measure(&mut Timed { cluster, callers })?);
        Ok(())
    })?;
    Ok(measured.expect("the scenario has run"))
}

impl Timed<'_> {
    /// The latencies of some calls of `service/handler`, each on an idle cluster.
    ///
    /// # Errors
    /// A call failed, the leader moved, or a rule did not hold.
    pub fn single_calls(&mut self, path: &'static str) -> Result<Vec<Duration>, Violation> {
        let mut latencies = Vec::new();
        for _ in 0..SINGLE_CALLS {
            latencies.push(self.finish(1, self.callers[0].clone().call(path, None))?);
            self.cluster.run_for(IDLE_AFTER)?;
        }
        Ok(latencies)
    }

    /// The latencies of three steps after `warm_up`. One partition of each of the first `nodes` nodes receives `rate`
    /// calls a second.
    ///
    /// # Errors
    /// As [`Self::single_calls`].
    pub fn load(&mut self, nodes: usize, rate: u64, warm_up: Duration) -> Result<Vec<Duration>, Violation> {
        let loads =
            join_all(self.callers[..nodes].iter().map(|caller| caller.clone().at_rate(rate, warm_up, MEASURED)));
        Ok(self.finish(nodes, loads)?.concat())
    }

    /// The time that a virtual object needs for one call, while `clients` clients make `calls` calls each.
    ///
    /// # Errors
    /// As [`Self::single_calls`].
    pub fn hot_object(&mut self, clients: u32, calls: u32) -> Result<Duration, Violation> {
        let loads = join_all((0..clients).map(|_| self.callers[0].clone().hurry(calls)));
        Ok(self.finish(1, loads)?.into_iter().max().unwrap_or_default() / (clients * calls))
    }

    /// Runs the load of the first `nodes` callers. Their leaders must stay, because forwarding adds a round trip.
    fn finish<T: Send + 'static>(
        &mut self,
        nodes: usize,
        load: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Violation> {
        let result = self.cluster.ask(load)?;
        let leaders = self.cluster.leaders();
        match self.callers[..nodes].iter().find(|caller| leaders.get(&caller.partition) != Some(&caller.host)) {
            Some(caller) => Err(Violation(format!("the leader of partition {} has moved", caller.partition))),
            None => Ok(result),
        }
    }
}

/// Whether each node leads a third of the partitions, and has caught up in all of them.
fn is_balanced(cluster: &ControlPlane, parts: &Parts) -> bool {
    let leaders = cluster.leaders();
    let share = usize::from(cluster.partitions()) / ZONES.len();
    parts.engines.iter().enumerate().all(|(host, engine)| {
        leaders.values().filter(|leader| **leader == host).count() == share
            && leaders.keys().all(|partition| engine.has_caught_up(*partition))
    })
}
