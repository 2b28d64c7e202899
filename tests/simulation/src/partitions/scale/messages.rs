//! Counts the messages between nodes, without load and for a call. Start at [`measure`].

use std::fmt;
use std::time::Duration;

use abide_clock::now;

use super::loaded::Loaded;
use crate::control::traffic::Traffic;
use crate::world::Violation;

/// Each node has this many clients, which call random partitions through it without pauses.
const CLIENTS_PER_NODE: usize = 4;
/// The calls of a client in one burst.
const CALLS_PER_CLIENT: usize = 40;
/// The bursts of the large cluster. With one, the means of different seeds differ by 3 %.
const BURSTS: usize = 4;
/// Followers report their progress once in this time. Both counts last whole periods, so that the reports cancel out.
const PERIOD: Duration = Duration::from_secs(5);
/// After this time, all replicas have the records of a call and know that they are committed.
const DELIVERED_AFTER: Duration = Duration::from_millis(500);

/// The messages of a cluster.
pub(super) struct Messages {
    nodes: usize,
    /// For one call, less those of an idle cluster.
    pub(super) per_call: f64,
    /// In one [`PERIOD`] without calls.
    idle: Traffic,
}

/// Pauses the load, and counts in a cluster that is idle and then busy. It makes as many calls as one of `nodes_max`
/// nodes.
pub(super) fn measure(loaded: &mut Loaded<'_>, nodes_max: usize) -> Result<Messages, Violation> {
    loaded.pause()?;
    loaded.cluster.run_for(DELIVERED_AFTER)?;
    let before = loaded.cluster.traffic();
    loaded.cluster.run_for(PERIOD)?;
    let between = loaded.cluster.traffic();
    let begun = now();

    let nodes = loaded.cluster.count();
    let appends = loaded.appends.clone();
    let clients = nodes * CLIENTS_PER_NODE;
    // A small cluster has more bursts, so that its mean is as exact as that of a large one.
    let bursts = BURSTS * nodes_max / nodes;
    for _ in 0..bursts {
        let hurry = |client| appends.clone().hurry(client % nodes, CALLS_PER_CLIENT);
        loaded.run_all((0..clients).map(hurry))?;
        loaded.cluster.run_for(DELIVERED_AFTER)?;
    }
    let periods = (now() - begun).div_duration_f64(PERIOD).ceil();
    loaded.cluster.run_for(begun + PERIOD.mul_f64(periods) - now())?;
    appends.set_paused(false);

    // Calls replace heartbeats, which would make them look cheaper.
    let count = |traffic: Traffic| (traffic.frames + traffic.metadata) as f64;
    let idle = between - before;
    let busy = loaded.cluster.traffic() - between;
    Ok(Messages {
        nodes,
        per_call: (count(busy) - periods * count(idle)) / (bursts * clients * CALLS_PER_CLIENT) as f64,
        idle,
    })
}

impl fmt::Display for Messages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rate = |count: u64| count as f64 / PERIOD.as_secs_f64() / self.nodes as f64;
        let heartbeats = rate(self.idle.heartbeats);
        let metadata = rate(self.idle.metadata);
        let all = heartbeats + metadata + rate(self.idle.frames);
        let per_call = self.per_call;
        write!(
            f,
            "{} nodes: {per_call:.2} messages for a call; an idle node sends {all:.0} a second, \
             {heartbeats:.0} of them heartbeats and {metadata:.0} for the metadata plane",
            self.nodes
        )
    }
}
