//! The rules of the control plane, checked at every event. Start at [`Checks`].
//!
//! - The metadata is linearizable, tested with one value that all nodes replace.
//! - All nodes have the same documents at the same version of the metadata.
//! - An epoch of a partition is granted once, to one leader.
//! - A log server does not promise the same epoch to two leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use abide_metadata::{PartitionTable, View};
use abide_types::{Epoch, NodeId, NodeIncarnation, PartitionId};
use parking_lot::Mutex;

/// What all processes have done. Clones share it.
#[derive(Clone, Default)]
pub struct Checks(Arc<Mutex<State>>);

/// A further rule for the metadata.
type Rule = Box<dyn FnMut(&View) -> Result<(), String> + Send>;

#[derive(Default)]
struct State {
    violation: Option<String>,
    /// The versions of the register that were replaced.
    replaced: BTreeSet<u64>,
    /// The newest version of the register that a client knows.
    newest: u64,
    /// A digest of the versions of all documents, for each version of the metadata.
    documents: BTreeMap<u64, u64>,
    newest_view: Arc<View>,
    /// The fingerprints that nodes have received, the current one last.
    fingerprints: Vec<u64>,
    rule: Option<Rule>,
    granted: BTreeMap<(PartitionId, Epoch), NodeIncarnation>,
    /// The last version of the partition table that was checked.
    table_version: u64,
    leaders: BTreeMap<PartitionId, NodeIncarnation>,
    moves: BTreeMap<PartitionId, u32>,
    /// What the log server of each node has promised.
    promised: BTreeMap<(NodeId, PartitionId), (Epoch, NodeIncarnation)>,
}

impl State {
    /// Whether `view` is from after the last recovery of the metadata, with which versions can repeat.
    fn is_current(&mut self, view: &View) -> bool {
        let Some(cluster) = &view.cluster else {
            return true;
        };
        if !self.fingerprints.contains(&cluster.fingerprint) {
            self.fingerprints.push(cluster.fingerprint);
            self.documents.clear();
            self.table_version = 0;
        }
        self.fingerprints.last() == Some(&cluster.fingerprint)
    }

    fn fail(&mut self, violation: String) {
        tracing::error!(violation);
        self.violation.get_or_insert(violation);
    }
}

impl Checks {
    /// The first rule that did not hold.
    pub fn violation(&self) -> Option<String> {
        self.0.lock().violation.clone()
    }

    /// Reports that a rule does not hold, which ends the run. Only the first report counts.
    pub fn fail(&self, violation: String) {
        self.0.lock().fail(violation);
    }

    /// Returns the version that a read that begins now must return, at least.
    pub fn begin_read(&self) -> u64 {
        self.0.lock().newest
    }

    /// A linearizable read returned `version`.
    pub fn end_read(&self, begun: u64, version: u64) {
        let mut state = self.0.lock();
        if version < begun {
            state.fail(format!("a read returned version {version} after version {begun}"));
        }
        state.newest = state.newest.max(version);
    }

    /// A compare-and-set replaced version `expected` with `version`.
    pub fn replaced(&self, expected: u64, version: u64) {
        let mut state = self.0.lock();
        if !state.replaced.insert(expected) || version <= expected {
            state.fail(format!("version {expected} was replaced twice, by {version}"));
        }
        state.newest = state.newest.max(version);
    }

    /// An operator has recovered the metadata from one server. Committed changes may be lost, but
    /// epochs are not granted again.
    pub fn recovered(&self) {
        let mut state = self.0.lock();
        state.replaced.clear();
        state.documents.clear();
        state.newest = 0;
        state.table_version = 0;
    }

    /// All nodes were lost, and an operator creates another cluster, which grants the same epochs.
    pub fn replaced_cluster(&self) {
        let mut state = self.0.lock();
        let violation = state.violation.take();
        *state = State { violation, ..State::default() };
    }

    /// Passes the metadata to `rule` whenever a node receives a version that is newer than all others.
    pub fn set_rule(&self, rule: impl FnMut(&View) -> Result<(), String> + Send + 'static) {
        self.0.lock().rule = Some(Box::new(rule));
    }

    /// A node has received a version of the metadata.
    pub fn seen(&self, view: &Arc<View>) {
        let table: &PartitionTable = &view.partition_table;
        let mut state = self.0.lock();
        if !state.is_current(view) {
            return;
        }
        let version = |key: &str| view.raw(key).map_or(0, |stored| stored.version);
        let documents = || view.keys().map(|key| (key, version(key)));
        let mut hasher = DefaultHasher::new();
        documents().for_each(|document| document.hash(&mut hasher));
        let is_newest = state.documents.range(view.version..).next().is_none();
        let digest = hasher.finish();
        if *state.documents.entry(view.version).or_insert(digest) != digest {
            let version = view.version;
            let documents: Vec<_> = documents().collect();
            state.fail(format!("version {version} of the metadata contains {documents:?} only on some nodes"));
        }
        if is_newest {
            state.newest_view = Arc::clone(view);
        }
        if is_newest && let Some(Err(violation)) = state.rule.as_mut().map(|rule| rule(view)) {
            state.fail(violation);
        }
        for (partition, entry) in &table.partitions {
            let epoch = entry.epoch;
            let Some(leader) = entry.leader else {
                continue;
            };
            let granted = *state.granted.entry((*partition, epoch)).or_insert(leader);
            if granted != leader {
                state.fail(format!("{epoch} of partition {partition} was granted to {granted} and to {leader}"));
            }
        }
        if table.version <= state.table_version {
            return;
        }
        state.table_version = table.version;
        for (partition, entry) in &table.partitions {
            let Some(leader) = entry.leader else {
                continue;
            };
            let before = state.leaders.insert(*partition, leader);
            if before.is_some_and(|before| before != leader) {
                *state.moves.entry(*partition).or_default() += 1;
            }
        }
    }

    /// The newest metadata that a node has received, also if that node is down now.
    pub fn newest_view(&self) -> Arc<View> {
        Arc::clone(&self.0.lock().newest_view)
    }

    /// How often the leader of each partition has changed since the last call.
    pub fn take_moves(&self) -> BTreeMap<PartitionId, u32> {
        std::mem::take(&mut self.0.lock().moves)
    }

    /// Fences a log server.
    ///
    /// # Errors
    /// It has promised a higher epoch.
    pub fn fence(
        &self,
        server: NodeId,
        partition: PartitionId,
        epoch: Epoch,
        leader: NodeIncarnation,
    ) -> Result<(), Epoch> {
        let mut state = self.0.lock();
        let before = state.promised.get(&(server, partition)).copied();
        match before {
            Some((promised, _)) if epoch < promised => return Err(promised),
            Some((promised, to)) if epoch == promised && leader != to => {
                state.fail(format!("{epoch} of partition {partition} was promised to {to} and to {leader}"))
            }
            _ => {}
        }
        state.promised.insert((server, partition), (epoch, leader));
        Ok(())
    }
}
