//! What an operator does when too many disks are lost for a takeover. Start at [`Space::fence_remaining`].
//!
//! The steps are those of `node/operations/src/recovery`: a fence, and later one transaction. All other actions can
//! happen between the two.

use std::sync::Arc;

use abide_log::{LogChain, Segment, SegmentReplica, fence_quorum};
use abide_types::{Epoch, Lsn};
use serde_json::{Value, json};

use super::{Mutation, Space, State, node};

impl Space {
    /// Closes the open segment on its replicas.
    pub(super) fn fence_remaining(&self, state: &mut State) -> Option<()> {
        let open = state.segment_without_quorum()?.clone();
        if self.mutation != Mutation::RecoveryWithoutFence {
            for node in open.nodes() {
                let replica = Arc::make_mut(&mut state.replicas[node.0 as usize]);
                // A refusal means that a later epoch has fenced it.
                replica.log.fence(open.epoch().next(), open.epoch());
            }
        }
        state.fenced = Some(open);
        Some(())
    }

    /// Cuts the chain to the records that continue a partition store, which has applied those below `stored`.
    pub(super) fn recover(&self, state: &mut State, stored: Lsn) -> Option<()> {
        let fenced = state.fenced.take()?;
        if *state.segment_without_quorum()? != fenced {
            return None;
        }
        state.recoveries = state.recoveries.checked_sub(1)?;
        let mut kept = stored;
        while state.read(kept).is_some() {
            kept = kept.next();
        }
        let below = (Lsn::FIRST.0..kept.0).rev().map(Lsn);
        let first = below.take_while(|lsn| state.read(*lsn).is_some()).last().unwrap_or(kept);
        if self.mutation == Mutation::RecoveryKeepsLostRecord {
            kept = kept.next();
        }

        let epoch = state.used_epoch().next();
        let member =
            |replica: &usize| SegmentReplica { node: node(*replica), storage: Some(state.replicas[*replica].storage) };
        let members = self.set(2).iter().map(member).collect();
        let segment = Segment::open(epoch, kept, members, self.write_quorum).unwrap();
        state.chain = state.chain.continued(first, segment);
        state.version += 1;
        state.grant_epochs_after(epoch);
        state.accept_cut(first, kept);
        Some(())
    }

    /// Stores an order to take over without the lost disks, with the fields that it has in data of version 0.5.0.
    pub(super) fn order(state: &mut State) -> Option<()> {
        let open = state.segment_without_quorum()?;
        let lost = state.lost_voters(open).into_iter();
        let lost: Vec<Value> =
            lost.map(|voter| json!({ "node": voter.node.0, "storage": voter.storage.unwrap().to_string() })).collect();
        let mut document: Value = serde_json::from_slice(&state.chain.to_json()).unwrap();
        document["salvage"] = json!({ "segment": open.epoch().0, "lost": lost, "floor": 0 });
        state.orders = state.orders.checked_sub(1)?;
        state.chain = LogChain::from_json(document.to_string().as_bytes()).unwrap();
        state.version += 1;
        Some(())
    }
}

impl State {
    /// The open segment, if too few of its voters remain for a takeover.
    fn segment_without_quorum(&self) -> Option<&Segment> {
        let open = self.chain.last()?;
        let present = open.voters() - self.lost_voters(open).len();
        (present < fence_quorum(open.voters(), open.write_quorum())).then_some(open)
    }

    fn lost_voters(&self, segment: &Segment) -> Vec<SegmentReplica> {
        let is_lost = |member: &SegmentReplica| {
            member.storage.is_some_and(|storage| storage != self.replicas[member.node.0 as usize].storage)
        };
        segment.members().iter().copied().filter(is_lost).collect()
    }

    /// The record that a reader of the chain finds at `lsn`.
    fn read(&self, lsn: Lsn) -> Option<u8> {
        let segment = self.chain.segment_at(lsn)?;
        let mut replicas = segment.nodes().map(|node| &self.replicas[node.0 as usize]);
        replicas.find_map(|replica| replica.records.get(&(segment.epoch(), lsn)).copied())
    }

    /// The highest epoch that was granted to a writer or promised by a replica.
    fn used_epoch(&self) -> Epoch {
        let granted = self.writers.iter().filter(|writer| writer.begun()).map(|writer| writer.epoch);
        let promised = self.replicas.iter().map(|replica| replica.log.promised());
        granted.chain(promised).fold(self.chain.epoch(), Epoch::max)
    }

    /// The candidates that have not begun get their epochs after the recovery.
    fn grant_epochs_after(&mut self, mut epoch: Epoch) {
        for writer in self.writers.iter_mut().filter(|writer| !writer.begun()) {
            epoch = epoch.next();
            Arc::make_mut(writer).epoch = epoch;
        }
    }

    /// Records the result of a recovery that has kept `first..kept`. Earlier records are only in the partition store.
    fn accept_cut(&mut self, first: Lsn, kept: Lsn) {
        let lost = self.committed.split_off(&kept);
        self.discarded.extend(lost);
        self.trimmed = self.trimmed.max(first);
        if self.chain.recoveries().last().map(|mark| mark.at) != Some(kept) {
            self.violation = Some("a recovery left no mark at its cut");
        }
        for lsn in (first.0..kept.0).map(Lsn) {
            match self.read(lsn) {
                Some(value) => self.mark_committed(self.chain.epoch(), [(lsn, value)]),
                None => self.violation = Some("a recovery kept a record that no replica has"),
            }
        }
    }
}
