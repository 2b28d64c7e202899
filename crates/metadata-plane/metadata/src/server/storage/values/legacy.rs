//! The values of the format "abide metadata 1": each is the protobuf message that is also sent to other servers.
//!
//! A server writes this format until all nodes can read bincode, and reads it for as long as such values remain.

use abide_rpc::proto::metadata as pb;
use prost::Message as _;

use super::error::InvalidValue;
use crate::server::codec::{
    Malformed, entry_from, entry_to, log_id_from, log_id_to, optional_log_id_from, stored_membership_from,
    stored_membership_to, vote_from, vote_to,
};
use crate::server::types::{Entry, LogId, Snapshot, SnapshotMeta, Vote};

pub(super) fn vote(vote: &Vote) -> Vec<u8> {
    vote_to(vote).encode_to_vec()
}

pub(super) fn log_id(id: &LogId) -> Vec<u8> {
    log_id_to(id).encode_to_vec()
}

pub(super) fn entry(entry: &Entry) -> Vec<u8> {
    entry_to(entry).encode_to_vec()
}

pub(super) fn applied(applied: &SnapshotMeta, last_delete: u64) -> Vec<u8> {
    let last = applied.last_log_id.as_ref().map(log_id_to);
    let membership = Some(stored_membership_to(&applied.last_membership));
    pb::AppliedRecord { last, membership, last_delete }.encode_to_vec()
}

pub(super) fn snapshot(snapshot: &Snapshot) -> Vec<u8> {
    let last = snapshot.meta.last_log_id.as_ref().map(log_id_to);
    let membership = Some(stored_membership_to(&snapshot.meta.last_membership));
    pb::SnapshotRecord { last, membership, image: snapshot.snapshot.clone() }.encode_to_vec()
}

pub(super) fn read_vote(value: &[u8]) -> Result<Vote, InvalidValue> {
    Ok(vote_from(Some(&pb::Vote::decode(value)?))?)
}

pub(super) fn read_log_id(value: &[u8]) -> Result<LogId, InvalidValue> {
    Ok(log_id_from(&pb::LogId::decode(value)?)?)
}

pub(super) fn read_entry(value: &[u8]) -> Result<Entry, InvalidValue> {
    Ok(entry_from(pb::Entry::decode(value)?)?)
}

pub(super) fn read_applied(value: &[u8]) -> Result<(SnapshotMeta, u64), InvalidValue> {
    let record = pb::AppliedRecord::decode(value)?;
    Ok((meta_from(record.last.as_ref(), record.membership.as_ref())?, record.last_delete))
}

pub(super) fn read_snapshot(value: &[u8]) -> Result<Snapshot, InvalidValue> {
    let record = pb::SnapshotRecord::decode(value)?;
    Ok(Snapshot { meta: meta_from(record.last.as_ref(), record.membership.as_ref())?, snapshot: record.image })
}

fn meta_from(last: Option<&pb::LogId>, membership: Option<&pb::StoredMembership>) -> Result<SnapshotMeta, Malformed> {
    Ok(SnapshotMeta { last_log_id: optional_log_id_from(last)?, last_membership: stored_membership_from(membership)? })
}
