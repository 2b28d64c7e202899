//! What was committed, and the rules that must hold for it.
//!
//! Leaders report records when they acknowledge them, readers when they read them. Start at
//! [`History::on_committed`].

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_types::{Epoch, Lsn, NodeIncarnation, PartitionId};
use bytes::Bytes;
use parking_lot::Mutex;

use crate::world::World;

/// The committed records of all logs. Clones share it.
#[derive(Clone)]
pub(super) struct History(Arc<Inner>);

struct Inner {
    world: World,
    logs: Mutex<BTreeMap<PartitionId, Log>>,
}

#[derive(Default)]
struct Log {
    records: BTreeMap<Lsn, Bytes>,
    leaders: BTreeMap<Epoch, NodeIncarnation>,
}

impl History {
    pub(super) fn new(world: &World) -> Self {
        Self(Arc::new(Inner { world: world.clone(), logs: Mutex::default() }))
    }

    /// A node considers a record committed. Every other node must agree, forever.
    pub(super) fn on_committed(&self, by: NodeIncarnation, log: PartitionId, lsn: Lsn, payload: &Bytes) {
        let mut logs = self.0.logs.lock();
        let records = &mut logs.entry(log).or_default().records;
        let known = records.entry(lsn).or_insert_with(|| payload.clone());
        if known != payload {
            let known = name(known);
            let found = name(payload);
            self.0.world.fail(format!("record {lsn} of log {log} was committed as '{known}', but {by} has '{found}'"));
        }
    }

    /// A node has taken over a log, with all records below `tail`.
    pub(super) fn on_leader(&self, leader: NodeIncarnation, log: PartitionId, epoch: Epoch, tail: Lsn) {
        let end = self.end(log);
        let mut logs = self.0.logs.lock();
        let leaders = &mut logs.entry(log).or_default().leaders;
        // A leader can learn late that it has taken over, when its successor leads already.
        let is_newest = leaders.range(epoch..).next().is_none();
        if let Some(first) = leaders.insert(epoch, leader) {
            let problem = format!("{first} and {leader} lead log {log} in {epoch}");
            self.0.world.fail(problem);
        }
        if is_newest && tail < end {
            self.0
                .world
                .fail(format!("{leader} has taken over log {log} with records up to {tail}, but {end} is committed"));
        }
    }

    /// The end of the committed records.
    pub(super) fn end(&self, log: PartitionId) -> Lsn {
        let logs = self.0.logs.lock();
        let last = logs.get(&log).and_then(|log| log.records.keys().next_back());
        last.map_or(Lsn::FIRST, |last| last.next())
    }
}

/// The readable beginning of a payload.
fn name(payload: &Bytes) -> String {
    let end = payload.iter().position(|byte| *byte == b' ');
    String::from_utf8_lossy(&payload[..end.unwrap_or(payload.len())]).into_owned()
}
