//! Judges a change before it is made: what it stops, and where it lowers the number of failures that the cluster
//! survives.
//!
//! Both sides of the comparison are forecasts, so that a move or a failure that is already under way is not blamed on
//! the change. Start at [`Effects::of`].

use std::collections::BTreeMap;

use abide_node_status::survival::{Forecast, Layout, Outage, Tolerance};
use abide_rpc::proto::operations::Plan;
use abide_types::{NodeId, PartitionId};

use super::cluster_snapshot::ClusterSnapshot;
use super::error::OperationError;
use super::wording::{counted, list_partitions};

const MIB: u64 = 1 << 20;

/// What a node has yet to copy, and the room for it.
struct Incoming {
    node: NodeId,
    bytes: u64,
    room: u64,
}

impl std::fmt::Display for Incoming {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} needs {} MiB for new replicas, and has room for {} MiB",
            self.node,
            self.bytes.div_ceil(MIB),
            self.room / MIB
        )
    }
}

/// The forecasts without and with a change.
pub(crate) struct Effects {
    without: Forecast,
    with: Forecast,
}

impl Effects {
    /// `after` is `before` with the change applied to its documents.
    pub(crate) fn of(before: &ClusterSnapshot, after: &ClusterSnapshot) -> Self {
        Self { without: before.forecast(Forecast::of), with: after.forecast(Forecast::of) }
    }

    /// The cluster when the change is complete.
    pub(crate) fn layout(&self) -> &Layout {
        &self.with.layout
    }

    /// The parts that do not serve, even without the change.
    pub(crate) fn existing_outage(&self) -> &Outage {
        &self.without.outage
    }

    /// Refuses a change that stops something. Otherwise returns a warning for each tolerance that it lowers.
    pub(crate) fn check(&self) -> Result<Vec<String>, OperationError> {
        // The planner keeps within the room, so only a placement that an operator has chosen can exceed it.
        if let Some(copy) = self.copies().find(|copy| copy.room < copy.bytes) {
            return Err(OperationError::NoRoom(copy.to_string()));
        }
        let outage = self.with.outage.beyond(&self.without.outage);
        if outage.is_empty() {
            return Ok(self.warnings());
        }
        let metadata = outage.metadata.then(|| "the metadata plane".to_owned());
        let partitions = (!outage.partitions.is_empty()).then(|| list_partitions(outage.partitions.iter().copied()));
        let parts: Vec<String> = metadata.into_iter().chain(partitions).collect();
        Err(OperationError::WouldStop { what: parts.join(" and ") })
    }

    /// Says what each node will receive. Refuses a change that needs more room, unless its moves `may_wait`.
    pub(crate) fn check_space(&self, may_wait: bool) -> Result<Vec<String>, OperationError> {
        let mut lines: Vec<String> = self.copies().map(|copy| format!("{copy}.")).collect();
        let before = &self.without.shortfalls.without_room;
        let after = &self.with.shortfalls.without_room;
        if after.iter().all(|partition| before.contains(partition)) {
            return Ok(lines);
        }
        let space = &self.with.space;
        let size: u64 = after.iter().map(|partition| space.size(*partition)).sum();
        let rooms: Vec<String> = space.rooms().map(|(node, room)| format!("{node} {} MiB", room / MIB)).collect();
        let partitions = list_partitions(after.iter().copied());
        let size = size.div_ceil(MIB);
        let lack =
            format!("no node can take a new replica of {partitions} ({size} MiB); room now: {}", rooms.join(", "));
        if !may_wait {
            return Err(OperationError::NoRoom(lack));
        }
        lines.push(format!("Warning: moves will wait for disk space, because {lack}."));
        Ok(lines)
    }

    /// The nodes that receive more data because of the change.
    fn copies(&self) -> impl Iterator<Item = Incoming> {
        self.with.shortfalls.incoming.iter().filter_map(|(&node, &bytes)| {
            let before = self.without.shortfalls.incoming.get(&node).copied().unwrap_or_default();
            let (_, room) = self.with.space.rooms().find(|room| room.0 == node)?;
            (before < bytes).then_some(Incoming { node, bytes, room })
        })
    }

    fn warnings(&self) -> Vec<String> {
        let before = self.without.layout.survival();
        let after = self.with.layout.survival();
        let mut lowered: BTreeMap<String, Vec<PartitionId>> = BTreeMap::new();
        for ((id, before), after) in before.partitions.iter().zip(after.partitions.values()) {
            if let Some(loss) = loss(before.verdict.tolerance, after.verdict.tolerance) {
                lowered.entry(loss).or_default().push(*id);
            }
        }
        let partitions = lowered.into_iter().map(|(loss, ids)| (list_partitions(ids), loss));
        let metadata = loss(before.metadata.tolerance, after.metadata.tolerance);
        let metadata = metadata.map(|loss| ("the metadata plane".to_owned(), loss));
        let parts = partitions.chain(metadata);
        parts.map(|(part, loss)| format!("Warning: {part} will survive the failure of {loss}.")).collect()
    }
}

/// Refuses a change with a warning that the operator has not seen. For example, another drain has begun while the
/// question was on the screen.
pub(crate) fn check_confirmed(warnings: &[String], confirmed: Option<&Plan>) -> Result<(), OperationError> {
    let unseen = confirmed.and_then(|plan| warnings.iter().find(|warning| !plan.lines.contains(warning)));
    unseen.map_or(Ok(()), |warning| Err(OperationError::PlanChanged(warning.clone())))
}

/// `0 nodes instead of 1, and of 0 zones instead of 1`. `None` if nothing is lowered.
fn loss(before: Tolerance, after: Tolerance) -> Option<String> {
    let nodes = Some((before.nodes, after.nodes, "node"));
    let zones = before.zones.zip(after.zones).map(|(before, after)| (before, after, "zone"));
    let lowered: Vec<String> = nodes
        .into_iter()
        .chain(zones)
        .filter(|(before, after, _)| after < before)
        .map(|(before, after, noun)| format!("{} instead of {before}", counted(after, noun)))
        .collect();
    (!lowered.is_empty()).then(|| lowered.join(", and of "))
}
