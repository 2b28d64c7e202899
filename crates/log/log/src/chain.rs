//! The chain of a log: which epoch wrote which range of LSNs to which replicas.
//!
//! The chain is stored in the metadata plane and changes only by compare-and-set: a takeover adds a
//! segment ([`LogChain::extended`]), a leader promotes a replica of its own segment to a voter
//! ([`LogChain::promoted`]), and trimming removes old segments ([`LogChain::trimmed`]). After the
//! permanent loss of a quorum, an operator cuts the chain to the remaining records, which leaves a
//! [`RecoveryMark`] ([`LogChain::continued`]). Start at [`LogChain`].

use std::cmp::Ordering;
use std::fmt;

use abide_types::{Epoch, Lsn, NodeId};
use serde::{Deserialize, Serialize};

use crate::quorum::fence_quorum;

/// Identity of a log server's directory, generated at random when it is created. A wiped disk gets
/// a new one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StorageId(pub u64);

impl fmt::Display for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for StorageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A replica of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SegmentReplica {
    /// The node that stores the replica.
    pub node: NodeId,
    /// The storage ID of the replica's log server. `None` if the replica has never answered: it receives records but
    /// does not vote.
    pub storage: Option<StorageId>,
}

/// A range of a log that one node wrote under one epoch to one replica set.
///
/// Invariant: `1 <= write_quorum <= members`, members are distinct, and `base < end`. A closed segment holds committed
/// records only and never changes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Segment {
    epoch: Epoch,
    base: Lsn,
    end: Option<Lsn>,
    members: Vec<SegmentReplica>,
    write_quorum: usize,
}

/// A chain that the metadata plane has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishedChain {
    /// The version of the chain in the metadata plane. After a recovery of the metadata, versions can repeat, but
    /// epochs cannot.
    pub version: u64,
    /// The chain.
    pub chain: LogChain,
}

impl PublishedChain {
    /// Whether this chain replaces `other`: it has a higher epoch, or the same epoch and a higher version.
    pub fn is_newer_than(&self, other: &Self) -> bool {
        other.order() < self.order()
    }

    /// Whether the metadata plane has lost this chain, given that it now contains `chain` at `version`.
    ///
    /// This chain is lost if `chain` ends with a lower epoch, or is an earlier version whose last segment has other
    /// voters. In the second case, a [`RecoveryOrder`] in `chain` takes precedence, because an operator has decided to
    /// recover the log.
    pub fn is_lost(&self, version: u64, chain: &LogChain) -> bool {
        match chain.epoch().cmp(&self.chain.epoch()) {
            Ordering::Less => true,
            // Only the voters of the last segment can differ.
            Ordering::Equal => version < self.version && chain.order().is_none() && !self.chain.same_end(chain),
            Ordering::Greater => false,
        }
    }

    fn order(&self) -> (Epoch, u64) {
        (self.chain.epoch(), self.version)
    }
}

/// Why a log chain is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ChainError {
    /// The bytes are not JSON of the expected shape.
    #[error("cannot parse the log chain")]
    Json(#[source] serde_json::Error),
    /// An invariant is violated.
    #[error("invalid log chain at the segment of {epoch}: {rule}")]
    Broken {
        /// The segment's epoch.
        epoch: Epoch,
        /// The violated invariant.
        rule: &'static str,
    },
}

impl Segment {
    /// A new open segment.
    pub fn open(
        epoch: Epoch,
        base: Lsn,
        members: Vec<SegmentReplica>,
        write_quorum: usize,
    ) -> Result<Self, ChainError> {
        let segment = Self { epoch, base, end: None, members, write_quorum };
        segment.check()?;
        Ok(segment)
    }

    fn check(&self) -> Result<(), ChainError> {
        let broken = |rule| Err(ChainError::Broken { epoch: self.epoch, rule });
        let mut nodes: Vec<NodeId> = self.members.iter().map(|member| member.node).collect();
        nodes.sort_unstable();
        nodes.dedup();
        if nodes.len() != self.members.len() {
            return broken("replicas must be distinct");
        }
        if self.write_quorum == 0 || self.write_quorum > self.members.len() {
            return broken("the write quorum must be between 1 and the number of replicas");
        }
        if self.base < Lsn::FIRST {
            return broken("the base must be at least 1");
        }
        if self.end.is_some_and(|end| end <= self.base) {
            return broken("a closed segment must contain records");
        }
        Ok(())
    }

    /// The epoch of the leader that writes the segment.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The first LSN of the segment.
    pub fn base(&self) -> Lsn {
        self.base
    }

    /// The LSN after the last record of the segment; `None` while the segment is open.
    pub fn end(&self) -> Option<Lsn> {
        self.end
    }

    /// The replicas of the segment, including those without a vote.
    pub fn members(&self) -> &[SegmentReplica] {
        &self.members
    }

    /// The nodes that store the replicas of the segment.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().map(|member| member.node)
    }

    /// How many voters must hold a record for it to be committed.
    pub fn write_quorum(&self) -> usize {
        self.write_quorum
    }

    /// The storage ID that the segment records for `node`; `None` if the node is not a voter of the segment.
    pub fn storage(&self, node: NodeId) -> Option<StorageId> {
        self.members.iter().find(|member| member.node == node)?.storage
    }

    /// How many voters must reply to a takeover in `epoch`.
    ///
    /// A later range of epochs means that the metadata was recovered, and may lack later segments. The replies must then
    /// also include a voter that their takeover has fenced, which knows them. For example, either of two replicas with a
    /// write quorum of two can be fenced alone, so the other one cannot tell whether the log has continued elsewhere.
    pub fn fence_quorum(&self, epoch: Epoch) -> usize {
        let usual = fence_quorum(self.voters(), self.write_quorum);
        let may_be_stale = epoch.0 >> Epoch::RANGE_BITS > self.epoch.0 >> Epoch::RANGE_BITS;
        if may_be_stale { usual.max(self.write_quorum.min(self.voters())) } else { usual }
    }

    /// The number of replicas that count toward quorums.
    pub fn voters(&self) -> usize {
        let voting = |member: &&SegmentReplica| member.storage.is_some();
        self.members.iter().filter(voting).count()
    }
}

/// An operator's order that allows the next takeover to proceed without a fence quorum of the last
/// segment.
///
/// The order expires as soon as another segment follows. Only a chain that version 0.5.0 or earlier has stored can
/// contain one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RecoveryOrder {
    /// The segment that the order applies to.
    pub segment: Epoch,
    /// Voters that the takeover does not wait for, identified by their storage. The same node with
    /// a new disk is an ordinary replica. If the old disk returns, its records do not count.
    pub lost: Vec<(NodeId, StorageId)>,
    /// A reachable partition store has applied all records below this LSN. If the logs of all reachable replicas end
    /// before it, the log restarts here, and the other stores are restored from that store.
    pub floor: Lsn,
    /// Whether the record at `floor` belongs to a closed segment, and no reachable replica has it. No store could then
    /// apply the later records, so the log restarts at `floor` in this case too.
    pub has_gap: bool,
}

/// The mark that a *recovery*, a takeover without a fence quorum, leaves in the chain. Records from `at` on may have
/// been replaced.
///
/// A partition store that applied such records without this mark must be rebuilt (see the crate
/// `processor`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RecoveryMark {
    /// The epoch of the takeover.
    pub epoch: Epoch,
    /// The first LSN whose record may have been replaced.
    pub at: Lsn,
}

/// The segments of a log, oldest first.
///
/// Invariant: epochs increase, each segment begins where the previous one ends, and only the last
/// one is open. The chain is empty until the log has had a leader.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct LogChain {
    segments: Vec<Segment>,
    order: Option<RecoveryOrder>,
    recoveries: Vec<RecoveryMark>,
}

impl LogChain {
    /// The segments, oldest first.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// The last segment, which is open; `None` if the log has never had a leader.
    pub fn last(&self) -> Option<&Segment> {
        self.segments.last()
    }

    /// The operator's order to take the last segment over without its lost replicas; `None` if there is no such order.
    pub fn order(&self) -> Option<&RecoveryOrder> {
        let order = self.order.as_ref()?;
        (self.last()?.epoch == order.segment).then_some(order)
    }

    /// Takeovers that may have lost records, oldest first.
    pub fn recoveries(&self) -> &[RecoveryMark] {
        &self.recoveries
    }

    /// Returns a copy of the chain with the operator's `order`; `None` if the order does not refer to the last
    /// segment.
    #[cfg(test)]
    pub(crate) fn with_order(&self, order: RecoveryOrder) -> Option<Self> {
        let mut chain = self.clone();
        (chain.last()?.epoch == order.segment).then_some(())?;
        chain.order = Some(order);
        Some(chain)
    }

    /// The highest epoch, or [`Epoch`] 0 if the chain is empty.
    pub fn epoch(&self) -> Epoch {
        self.last().map_or(Epoch(0), Segment::epoch)
    }

    /// The first LSN that the chain still covers.
    pub fn first_lsn(&self) -> Lsn {
        self.segments.first().map_or(Lsn::FIRST, Segment::base)
    }

    /// The segment that holds `lsn`.
    pub fn segment_at(&self, lsn: Lsn) -> Option<&Segment> {
        let behind = self.segments.partition_point(|found| found.base <= lsn);
        self.segments.get(behind.checked_sub(1)?)
    }

    /// The storage ID of `node` in the newest segment that records one for it; `None` if no segment does.
    pub fn known_storage(&self, node: NodeId) -> Option<StorageId> {
        let mut newest_first = self.segments.iter().rev();
        newest_first.find_map(|segment| segment.storage(node))
    }

    /// The chain after a takeover: the last segment ends where `segment` begins. If that leaves the
    /// last segment empty, it is removed.
    ///
    /// # Panics
    /// If the epoch does not increase, or if `segment` begins before the last segment does.
    #[must_use]
    pub fn extended(&self, segment: Segment) -> Self {
        let mut segments = self.segments.clone();
        assert!(segment.end.is_none(), "a new segment is open");
        if let Some(last) = segments.last_mut() {
            assert!(last.epoch < segment.epoch, "epochs must increase");
            assert!(last.base <= segment.base, "the commit position never decreases");
            if last.base < segment.base {
                last.end = Some(segment.base);
            } else {
                segments.pop();
            }
        }
        segments.push(segment);
        Self { segments, order: None, recoveries: self.recoveries.clone() }
    }

    /// The chain after a takeover without a fence quorum that kept the records below `at`. With
    /// `restart`, no replica holds records below the new segment, and the log begins with it.
    ///
    /// # Panics
    /// As [`Self::extended`].
    #[must_use]
    pub fn recovered_with(&self, segment: Segment, at: Lsn, restart: bool) -> Self {
        let mark = RecoveryMark { epoch: segment.epoch, at };
        assert!(self.epoch() < segment.epoch, "epochs must increase");
        let mut chain = self.clone();
        if restart {
            chain.segments.clear();
        }
        chain = chain.extended(segment);
        chain.recoveries.push(mark);
        chain
    }

    /// The chain after a recovery that keeps the records from `first` up to the base of `segment`. The last segment must
    /// be fenced on its remaining replicas. No leader writes to `segment`, so the next takeover removes it.
    ///
    /// # Panics
    /// If the epoch does not increase.
    #[must_use]
    pub fn continued(&self, first: Lsn, segment: Segment) -> Self {
        assert!(self.epoch() < segment.epoch, "epochs must increase");
        let at = segment.base;
        let mut kept = self.trimmed(first);
        kept.segments.retain(|old| old.base < at);
        kept.recovered_with(segment, at, first >= at)
    }

    /// Returns a copy of the chain whose open segment records the storage IDs of `voters`, which gives them a vote.
    /// Returns `None` if `epoch` does not own that segment, or if a node is not one of its replicas.
    #[must_use]
    pub fn promoted(&self, epoch: Epoch, voters: &[(NodeId, StorageId)]) -> Option<Self> {
        let mut chain = self.clone();
        let last = chain.segments.last_mut()?;
        if last.epoch != epoch {
            return None;
        }
        for (node, storage) in voters {
            let mut members = last.members.iter_mut();
            members.find(|member| member.node == *node)?.storage = Some(*storage);
        }
        Some(chain)
    }

    /// The chain without the segments that end at or below `trimmed`.
    #[must_use]
    pub fn trimmed(&self, trimmed: Lsn) -> Self {
        let needed = |segment: &&Segment| segment.end.is_none_or(|end| trimmed < end);
        Self {
            segments: self.segments.iter().filter(needed).cloned().collect(),
            order: self.order.clone(),
            recoveries: self.recoveries.clone(),
        }
    }

    /// Whether `self` and `newer` have the same last segment, with the same voters. A candidate that has fenced this
    /// segment may then publish on top of `newer`, even if older segments were trimmed in the meantime.
    pub fn same_end(&self, newer: &Self) -> bool {
        self.last() == newer.last()
    }

    /// Encodes the chain as a document of the metadata plane.
    pub fn to_json(&self) -> Vec<u8> {
        let document = ChainDocument {
            segments: self.segments.iter().map(SegmentDocument::from).collect(),
            order: self.order.as_ref().map(RecoveryOrderDocument::from),
            recoveries: self.recoveries.iter().map(RecoveryMarkDocument::from).collect(),
        };
        serde_json::to_vec(&document).expect("numbers and strings always serialize to JSON")
    }

    /// Decodes a document of the metadata plane.
    pub fn from_json(json: &[u8]) -> Result<Self, ChainError> {
        let document: ChainDocument = serde_json::from_slice(json).map_err(ChainError::Json)?;
        let mut segments: Vec<Segment> = Vec::with_capacity(document.segments.len());
        for segment in document.segments {
            let segment = Segment::try_from(segment)?;
            segment.check()?;
            if let Some(before) = segments.last() {
                let broken = |rule| ChainError::Broken { epoch: segment.epoch, rule };
                if segment.epoch <= before.epoch {
                    return Err(broken("epochs must increase"));
                }
                if before.end != Some(segment.base) {
                    return Err(broken("it must begin where the previous segment ends"));
                }
            }
            segments.push(segment);
        }
        match segments.last() {
            Some(Segment { end: Some(_), epoch, .. }) => {
                Err(ChainError::Broken { epoch: *epoch, rule: "the last segment must be open" })
            }
            _ => Ok(Self {
                segments,
                order: document.order.map(RecoveryOrder::try_from).transpose()?,
                recoveries: document.recoveries.into_iter().map(RecoveryMark::from).collect(),
            }),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ChainDocument {
    segments: Vec<SegmentDocument>,
    #[serde(rename = "salvage", default, skip_serializing_if = "Option::is_none")]
    order: Option<RecoveryOrderDocument>,
    #[serde(rename = "salvaged", default, skip_serializing_if = "Vec::is_empty")]
    recoveries: Vec<RecoveryMarkDocument>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RecoveryOrderDocument {
    segment: u64,
    lost: Vec<MemberDocument>,
    floor: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_gap: bool,
}

#[derive(Serialize, Deserialize)]
struct RecoveryMarkDocument {
    epoch: u64,
    at: u64,
}

#[derive(Serialize, Deserialize)]
struct SegmentDocument {
    epoch: u64,
    base: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    end: Option<u64>,
    replicas: Vec<MemberDocument>,
    write_quorum: usize,
}

#[derive(Serialize, Deserialize)]
struct MemberDocument {
    node: u32,
    /// Hexadecimal, because JSON tools round 64-bit numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    storage: Option<String>,
}

impl From<&SegmentReplica> for MemberDocument {
    fn from(member: &SegmentReplica) -> Self {
        Self { node: member.node.0, storage: member.storage.map(|storage| storage.to_string()) }
    }
}

impl MemberDocument {
    fn member(self, epoch: Epoch) -> Result<SegmentReplica, ChainError> {
        let hexadecimal = |text: String| {
            u64::from_str_radix(&text, 16)
                .map_err(|_| ChainError::Broken { epoch, rule: "storage IDs must be hexadecimal" })
        };
        let storage = self.storage.map(hexadecimal).transpose()?;
        Ok(SegmentReplica { node: NodeId(self.node), storage: storage.map(StorageId) })
    }
}

impl From<&RecoveryOrder> for RecoveryOrderDocument {
    fn from(order: &RecoveryOrder) -> Self {
        let lost =
            |(node, storage): &(NodeId, StorageId)| MemberDocument { node: node.0, storage: Some(storage.to_string()) };
        Self {
            segment: order.segment.0,
            lost: order.lost.iter().map(lost).collect(),
            floor: order.floor.0,
            has_gap: order.has_gap,
        }
    }
}

impl TryFrom<RecoveryOrderDocument> for RecoveryOrder {
    type Error = ChainError;

    fn try_from(document: RecoveryOrderDocument) -> Result<Self, ChainError> {
        let segment = Epoch(document.segment);
        let lost = |found: MemberDocument| {
            let member = found.member(segment)?;
            let storage = member
                .storage
                .ok_or(ChainError::Broken { epoch: segment, rule: "lost replicas must have a storage ID" })?;
            Ok((member.node, storage))
        };
        Ok(Self {
            segment,
            lost: document.lost.into_iter().map(lost).collect::<Result<_, ChainError>>()?,
            floor: Lsn(document.floor),
            has_gap: document.has_gap,
        })
    }
}

impl From<&RecoveryMark> for RecoveryMarkDocument {
    fn from(mark: &RecoveryMark) -> Self {
        Self { epoch: mark.epoch.0, at: mark.at.0 }
    }
}

impl From<RecoveryMarkDocument> for RecoveryMark {
    fn from(document: RecoveryMarkDocument) -> Self {
        Self { epoch: Epoch(document.epoch), at: Lsn(document.at) }
    }
}

impl From<&Segment> for SegmentDocument {
    fn from(segment: &Segment) -> Self {
        Self {
            epoch: segment.epoch.0,
            base: segment.base.0,
            end: segment.end.map(|end| end.0),
            replicas: segment.members.iter().map(MemberDocument::from).collect(),
            write_quorum: segment.write_quorum,
        }
    }
}

impl TryFrom<SegmentDocument> for Segment {
    type Error = ChainError;

    fn try_from(document: SegmentDocument) -> Result<Self, ChainError> {
        let epoch = Epoch(document.epoch);
        let members: Result<Vec<SegmentReplica>, ChainError> =
            document.replicas.into_iter().map(|found| found.member(epoch)).collect();
        Ok(Self {
            epoch,
            base: Lsn(document.base),
            end: document.end.map(Lsn),
            members: members?,
            write_quorum: document.write_quorum,
        })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn member(node: u32) -> SegmentReplica {
        SegmentReplica { node: NodeId(node), storage: (node != 3).then_some(StorageId(u64::from(node) << 60)) }
    }

    fn segment(epoch: u64, base: u64) -> Segment {
        Segment::open(Epoch(epoch), Lsn(base), vec![member(1), member(2), member(3)], 2).unwrap()
    }

    #[test]
    fn a_published_chain_can_be_lost() {
        let before = LogChain::default().extended(segment(1, 1));
        let chain = before.promoted(Epoch(1), &[(NodeId(3), StorageId(5))]).unwrap();
        let published = PublishedChain { version: 2, chain };
        assert!(published.is_lost(1, &before), "a voter is missing");
        assert!(published.is_lost(7, &LogChain::default()));
        assert!(!published.is_lost(2, &published.chain));
        assert!(!published.is_lost(3, &before), "this change is later");
        assert!(!published.is_lost(1, &before.extended(segment(4, 10))));
        let order = RecoveryOrder {
            segment: Epoch(1),
            lost: vec![(NodeId(1), StorageId(1 << 60))],
            floor: Lsn(1),
            has_gap: false,
        };
        let ordered = before.with_order(order).unwrap();
        assert!(!published.is_lost(1, &ordered), "an operator decided");
    }

    #[test]
    fn a_chain_survives_encoding() {
        let chain = LogChain::default().extended(segment(1, 1)).extended(segment(4, 10));
        expect_test::expect![[r#"{"segments":[{"epoch":1,"base":1,"end":10,"replicas":[{"node":1,"storage":"1000000000000000"},{"node":2,"storage":"2000000000000000"},{"node":3}],"write_quorum":2},{"epoch":4,"base":10,"replicas":[{"node":1,"storage":"1000000000000000"},{"node":2,"storage":"2000000000000000"},{"node":3}],"write_quorum":2}]}"#]]
        .assert_eq(std::str::from_utf8(&chain.to_json()).unwrap());
        assert_eq!(LogChain::from_json(&chain.to_json()).unwrap(), chain);
    }

    #[test]
    fn a_recovery_order_applies_to_one_segment() {
        let chain = LogChain::default().extended(segment(1, 1)).extended(segment(4, 10));
        let order = |segment| RecoveryOrder {
            segment: Epoch(segment),
            lost: vec![(NodeId(2), StorageId(2 << 60))],
            floor: Lsn(20),
            has_gap: false,
        };
        assert_eq!(chain.with_order(order(1)), None);
        let ordered = chain.with_order(order(4)).unwrap();
        assert_eq!(LogChain::from_json(&ordered.to_json()).unwrap(), ordered);
        assert!(String::from_utf8_lossy(&ordered.to_json()).contains(r#""salvage":{"segment":4,"#), "the stored name");
        assert_eq!(ordered.trimmed(Lsn(10)).order(), Some(&order(4)));
        assert_eq!(ordered.extended(segment(5, 12)).order(), None);

        let restarted = ordered.recovered_with(segment(6, 20), Lsn(20), true);
        expect_test::expect![[r#"{"segments":[{"epoch":6,"base":20,"replicas":[{"node":1,"storage":"1000000000000000"},{"node":2,"storage":"2000000000000000"},{"node":3}],"write_quorum":2}],"salvaged":[{"epoch":6,"at":20}]}"#]]
        .assert_eq(std::str::from_utf8(&restarted.to_json()).unwrap());
        assert_eq!(LogChain::from_json(&restarted.to_json()).unwrap(), restarted);
        let later = restarted.extended(segment(7, 30)).trimmed(Lsn(30));
        let mark = RecoveryMark { epoch: Epoch(6), at: Lsn(20) };
        assert_eq!(later.recoveries(), [mark], "the mark outlives its segment");
    }

    #[test]
    fn lookups_find_the_segment_of_an_lsn() {
        let chain = LogChain::default().extended(segment(1, 1)).extended(segment(4, 10)).extended(segment(5, 10));
        let epochs: Vec<u64> = chain.segments().iter().map(|s| s.epoch().0).collect();
        assert_eq!(epochs, [1, 5], "the empty segment is removed");
        assert_eq!(chain.segment_at(Lsn(9)).unwrap().epoch(), Epoch(1));
        assert_eq!(chain.segment_at(Lsn(10)).unwrap().epoch(), Epoch(5));
        assert_eq!(chain.segment_at(Lsn::ZERO), None);
        assert_eq!(chain.trimmed(Lsn(9)), chain);
        assert_eq!(chain.trimmed(Lsn(10)).first_lsn(), Lsn(10));
        assert_eq!(chain.known_storage(NodeId(2)), Some(StorageId(0x2000_0000_0000_0000)));
        assert_eq!(chain.known_storage(NodeId(3)), None);
        let voters = [(NodeId(3), StorageId(9))];
        assert!(chain.promoted(Epoch(1), &voters).is_none());
        let promoted = chain.promoted(Epoch(5), &voters).unwrap();
        assert_eq!(promoted.last().unwrap().voters(), 3);
    }

    #[test]
    fn invalid_documents_name_the_violated_invariant() {
        let error = |json: &str| LogChain::from_json(json.as_bytes()).unwrap_err().to_string();
        let replicas = r#""replicas":[{"node":1},{"node":2}],"write_quorum""#;
        assert_eq!(error("{"), "cannot parse the log chain");
        expect_test::expect![[r#"
            invalid log chain at the segment of e1: the write quorum must be between 1 and the number of replicas
            invalid log chain at the segment of e1: the last segment must be open
            invalid log chain at the segment of e2: it must begin where the previous segment ends"#]]
        .assert_eq(
            &[
                error(&format!(r#"{{"segments":[{{"epoch":1,"base":1,{replicas}:3}}]}}"#)),
                error(&format!(r#"{{"segments":[{{"epoch":1,"base":1,"end":2,{replicas}:1}}]}}"#)),
                error(&format!(
                    r#"{{"segments":[{{"epoch":1,"base":1,"end":2,{replicas}:1}},{{"epoch":2,"base":3,{replicas}:1}}]}}"#
                )),
            ]
            .join("\n"),
        );
    }
}
