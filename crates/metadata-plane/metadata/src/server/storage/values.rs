//! The values of openraft's types on disk, with one pair of functions per type.
//!
//! In the format [`Format::Bincode`], a value is a version byte followed by bincode. Bincode does
//! not describe its data, so each key is written and read as exactly one type. Our own data inside
//! a value keeps its own encoding. In the older [`Format::Protobuf`], a value is the message that
//! is also sent to other servers. Values of both formats can be in one store, and the first byte
//! tells them apart. Start at [`Format`].

mod error;
mod legacy;

use std::io;

use bincode::config::standard;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::error::InvalidValue;
use crate::server::codec::Malformed;
use crate::server::types::{Entry, LogId, Snapshot, SnapshotMeta, Vote};

/// The first byte of values in bincode. No protobuf message begins with it, because the first byte of a message encodes
/// a field number and a type, and is at least 8.
const VERSION: u8 = 2;

/// How new values are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// Readable by all releases. A store has it until its cluster has reached the floor.
    Protobuf,
    /// The current format.
    Bincode,
}

impl Format {
    /// The name under [`Key::Format`](super::Key::Format).
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Protobuf => "abide metadata 1",
            Self::Bincode => "abide metadata 2",
        }
    }

    /// The format with this name, if this version supports it.
    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        [Self::Protobuf, Self::Bincode].into_iter().find(|format| format.name().as_bytes() == name)
    }

    pub(crate) fn vote(self, vote: &Vote) -> io::Result<Vec<u8>> {
        match self {
            Self::Protobuf => Ok(legacy::vote(vote)),
            Self::Bincode => to_bincode(vote),
        }
    }

    pub(crate) fn log_id(self, id: &LogId) -> io::Result<Vec<u8>> {
        match self {
            Self::Protobuf => Ok(legacy::log_id(id)),
            Self::Bincode => to_bincode(id),
        }
    }

    pub(crate) fn entry(self, entry: &Entry) -> io::Result<Vec<u8>> {
        match self {
            Self::Protobuf => Ok(legacy::entry(entry)),
            Self::Bincode => to_bincode(entry),
        }
    }

    /// Encodes the last applied entry and the membership, and the version of the last deletion. In bincode, that
    /// version follows as 8 big-endian bytes.
    pub(crate) fn applied(self, applied: &SnapshotMeta, last_delete: u64) -> io::Result<Vec<u8>> {
        match self {
            Self::Protobuf => Ok(legacy::applied(applied, last_delete)),
            Self::Bincode => {
                let mut value = to_bincode(applied)?;
                value.extend_from_slice(&last_delete.to_be_bytes());
                Ok(value)
            }
        }
    }

    /// Encodes the metadata of a snapshot, followed by its image.
    pub(crate) fn snapshot(self, snapshot: &Snapshot) -> io::Result<Vec<u8>> {
        match self {
            Self::Protobuf => Ok(legacy::snapshot(snapshot)),
            Self::Bincode => {
                let mut value = to_bincode(&snapshot.meta)?;
                value.extend_from_slice(&snapshot.snapshot);
                Ok(value)
            }
        }
    }
}

pub(crate) fn read_vote(value: &[u8]) -> Result<Vote, InvalidValue> {
    match value.strip_prefix(&[VERSION]) {
        Some(value) => whole(value),
        None => legacy::read_vote(value),
    }
}

pub(crate) fn read_log_id(value: &[u8]) -> Result<LogId, InvalidValue> {
    match value.strip_prefix(&[VERSION]) {
        Some(value) => whole(value),
        None => legacy::read_log_id(value),
    }
}

pub(crate) fn read_entry(value: &[u8]) -> Result<Entry, InvalidValue> {
    match value.strip_prefix(&[VERSION]) {
        Some(value) => whole(value),
        None => legacy::read_entry(value),
    }
}

/// Returns the progress of the state machine and the version of the last deletion.
pub(crate) fn read_applied(value: &[u8]) -> Result<(SnapshotMeta, u64), InvalidValue> {
    if let Some(value) = value.strip_prefix(&[VERSION]) {
        let (applied, rest) = from_bincode(value)?;
        let last_delete: [u8; 8] = rest.try_into().map_err(|_| Malformed("version of the last deletion"))?;
        return Ok((applied, u64::from_be_bytes(last_delete)));
    }
    legacy::read_applied(value)
}

pub(crate) fn read_snapshot(value: &[u8]) -> Result<Snapshot, InvalidValue> {
    if let Some(value) = value.strip_prefix(&[VERSION]) {
        let (meta, image) = from_bincode(value)?;
        return Ok(Snapshot { meta, snapshot: Bytes::copy_from_slice(image) });
    }
    legacy::read_snapshot(value)
}

fn to_bincode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let mut bytes = vec![VERSION];
    bincode::serde::encode_into_std_write(value, &mut bytes, standard()).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Decodes a value that is followed by other data, which is returned as well.
fn from_bincode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), InvalidValue> {
    let (value, length) = bincode::serde::borrow_decode_from_slice(bytes, standard())?;
    Ok((value, &bytes[length..]))
}

fn whole<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, InvalidValue> {
    match from_bincode(bytes)? {
        (value, []) => Ok(value),
        _ => Err(Malformed("value with trailing bytes").into()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::fmt::Debug;

    use abide_rpc::proto::metadata as pb;
    use openraft::impls::leader_id_adv::LeaderId;
    use openraft::{EmptyNode, EntryPayload};

    use super::*;
    use crate::server::types::{Command, Membership, StoredMembership};

    /// Checks that `value` is written as these bytes, in protobuf and in bincode, and read from
    /// them.
    fn check<T: PartialEq + Debug>(
        value: &T,
        write: impl Fn(Format, &T) -> io::Result<Vec<u8>>,
        read: impl Fn(&[u8]) -> Result<T, InvalidValue>,
        protobuf: &[u8],
        bincode: &[u8],
    ) {
        for (format, bytes) in [(Format::Protobuf, protobuf), (Format::Bincode, bincode)] {
            assert_eq!(write(format, value).unwrap(), bytes, "{format:?}");
            assert_eq!(read(bytes).unwrap(), *value, "{format:?}");
        }
    }

    fn log_id(index: u64) -> LogId {
        let leader = LeaderId { term: 3, node_id: 2 };
        LogId::new(leader, index)
    }

    #[test]
    fn votes_and_log_ids_are_stable() {
        check(
            &Vote::new_committed(7, 2),
            |format, vote| format.vote(vote),
            read_vote,
            &[0x0a, 4, 0x08, 7, 0x10, 2, 0x10, 1],
            &[2, 7, 2, 1],
        );
        check(
            &log_id(258),
            |format, id| format.log_id(id),
            read_log_id,
            &[0x0a, 4, 0x08, 3, 0x10, 2, 0x10, 0x82, 2],
            &[2, 3, 2, 251, 2, 1],
        );
    }

    #[test]
    fn entries_are_stable() {
        let alone = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, EmptyNode {})])).unwrap();
        let transaction =
            pb::Transaction { id: Bytes::from_static(&[9]), deletes: vec!["b".into()], ..pb::Transaction::default() };
        let payloads: [(_, &[u8], &[u8]); 3] = [
            (EntryPayload::Blank, &[], &[0]),
            (
                EntryPayload::Normal(Command(transaction)),
                &[0x12, 6, 0x0a, 1, 9, 0x22, 1, b'b'],
                &[1, 6, 0x0a, 1, 9, 0x22, 1, b'b'],
            ),
            (EntryPayload::Membership(alone), &[0x1a, 8, 0x0a, 3, 0x0a, 1, 1, 0x12, 1, 1], &[2, 1, 1, 1, 1, 1]),
        ];
        let log_id_in_protobuf: [u8; 10] = [0x0a, 8, 0x0a, 4, 0x08, 3, 0x10, 2, 0x10, 7];
        let log_id_in_bincode: [u8; 4] = [2, 3, 2, 7];
        for (payload, protobuf, bincode) in payloads {
            let entry = Entry { log_id: log_id(7), payload };
            check(
                &entry,
                |format, entry| format.entry(entry),
                read_entry,
                &[&log_id_in_protobuf[..], protobuf].concat(),
                &[&log_id_in_bincode[..], bincode].concat(),
            );
        }
    }

    #[test]
    fn snapshots_and_progress_are_stable() {
        let meta = SnapshotMeta { last_log_id: Some(log_id(7)), last_membership: StoredMembership::default() };
        let protobuf: [u8; 14] = [0x0a, 8, 0x0a, 4, 0x08, 3, 0x10, 2, 0x10, 7, 0x12, 2, 0x12, 0];
        // The last byte is the empty snapshot ID, which openraft keeps for compatibility.
        let bincode: [u8; 9] = [2, 1, 3, 2, 7, 0, 0, 0, 0];
        check(
            &(meta.clone(), 5),
            |format, (meta, last_delete)| format.applied(meta, *last_delete),
            read_applied,
            &[&protobuf[..], &[0x18, 5]].concat(),
            &[&bincode[..], &[0, 0, 0, 0, 0, 0, 0, 5]].concat(),
        );
        check(
            &(meta, Bytes::from_static(b"image")),
            |format, (meta, image)| format.snapshot(&Snapshot { meta: meta.clone(), snapshot: image.clone() }),
            |value| read_snapshot(value).map(|read| (read.meta, read.snapshot)),
            &[&protobuf[..], &[0x1a, 5], b"image"].concat(),
            &[&bincode[..], b"image"].concat(),
        );
    }

    #[test]
    fn a_joint_membership_with_a_learner_is_stable() {
        let voters = vec![BTreeSet::from([1]), BTreeSet::from([1, 2])];
        let nodes = BTreeMap::from([1, 2, 300].map(|node| (node, EmptyNode {})));
        let membership = Membership::new(voters, nodes).unwrap();
        let last_membership = StoredMembership::new(Some(log_id(6)), membership);
        let meta = SnapshotMeta { last_log_id: Some(log_id(7)), last_membership };
        let log_ids: &[u8] = &[1, 3, 2, 7, 1, 3, 2, 6];
        let voters: &[u8] = &[2, 1, 1, 2, 1, 2];
        let nodes: &[u8] = &[3, 1, 2, 251, 44, 1];
        let bytes = [&[2], log_ids, voters, nodes, &[0], &5_u64.to_be_bytes()].concat();
        assert_eq!(Format::Bincode.applied(&meta, 5).unwrap(), bytes);
        assert_eq!(read_applied(&bytes).unwrap(), (meta, 5));
    }

    #[test]
    fn truncated_and_extended_values_are_rejected() {
        let value = Format::Bincode.log_id(&log_id(258)).unwrap();
        assert!(read_log_id(&value[..value.len() - 1]).is_err());
        let extended = [&value[..], &[0]].concat();
        assert_eq!(read_log_id(&extended).unwrap_err().to_string(), "malformed value with trailing bytes");
    }
}
