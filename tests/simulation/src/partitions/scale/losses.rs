//! Takes nodes away, and measures the failover. Start at [`lose`].

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use super::changes::Counts;
use super::loaded::Loaded;
use crate::control::hosts::HostId;
use crate::world::Violation;

/// The writes of a failover are counted until this time after all partitions have answered.
const WRITTEN_AFTER: Duration = Duration::from_secs(2);

/// How nodes are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    /// The processes die, so their ports refuse connections.
    Killed,
    /// The processes continue. All packets between them and the other nodes are dropped.
    CutOff,
}

/// What a loss has cost.
pub(super) struct Failover {
    /// The time until each partition has answered a call that began after the loss.
    pub(super) took: Duration,
    /// The number of partitions that the lost nodes led.
    pub(super) led: usize,
    pub(super) counts: Counts,
}

/// Loses nodes until all partitions have answered, and waits until the nodes have returned.
pub(super) fn lose(loaded: &mut Loaded<'_>, lost: &[HostId], loss: Loss) -> Result<Failover, Violation> {
    tracing::info!(?lost, ?loss, "nodes are lost");
    let others: Vec<HostId> = loaded.hosts().filter(|host| !lost.contains(host)).collect();
    let leaders = loaded.cluster.leaders().into_values();
    let led = leaders.filter(|host| lost.contains(host)).count();
    let set_cut = |loaded: &mut Loaded<'_>, is_cut| {
        for (host, other) in lost.iter().flat_map(|host| others.iter().map(|other| (*host, *other))) {
            loaded.cluster.set_cut(host, other, is_cut);
            loaded.cluster.set_cut(other, host, is_cut);
        }
    };
    loaded.changes.take();
    loaded.appends.enter_through(others.iter().copied());
    match loss {
        Loss::Killed => lost.iter().for_each(|host| loaded.cluster.kill(*host)),
        Loss::CutOff => set_cut(loaded, true),
    }
    let took = loaded.call_all()?;
    loaded.cluster.run_for(WRITTEN_AFTER)?;
    let counts = loaded.changes.take();
    match loss {
        Loss::Killed => loaded.cluster.start_all(),
        Loss::CutOff => set_cut(loaded, false),
    }
    loaded.wait_until_ready()?;
    loaded.appends.enter_through(loaded.hosts());
    Ok(Failover { took, led, counts })
}

impl Loss {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Killed => "killed",
            Self::CutOff => "cut off",
        }
    }
}

impl Failover {
    /// The number of nodes that have become leaders.
    pub(super) fn successors(&self) -> usize {
        self.counts.leaders.values().collect::<BTreeSet<_>>().len()
    }

    /// The transactions, keys and bytes for each leader that has moved.
    pub(super) fn writes_per_move(&self) -> [f64; 3] {
        let counts = &self.counts;
        let moves = self.counts.leaders.len() as f64;
        [counts.transactions, counts.keys, counts.bytes].map(|count| count as f64 / moves)
    }
}

impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        write!(
            f,
            "all partitions answer after {:.2} s; {} leaders move to {} nodes; \
             {} transactions write {} keys and {} bytes, including {} partition tables with {} bytes",
            self.took.as_secs_f64(),
            counts.leaders.len(),
            self.successors(),
            counts.transactions,
            counts.keys,
            counts.bytes,
            counts.tables,
            counts.table_bytes,
        )
    }
}
