//! Prepares a large value on the leader, before the command with it is proposed. The leader cuts the value out of its
//! journal entry, splits it into pieces, and omits the pieces that the partition already has.
//!
//! The content decides where pieces end, so that an edit changes only the pieces around it. Replicas store the pieces
//! as the command has them, so the splitting can change without a new version of the state machine. Start at
//! [`Sharer::share`].

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::{MessageType, RawEntry, proto as wire};
use abide_types::Lsn;
use bytes::Bytes;
use fastcdc::v2020::FastCDC;
use prost::Message as _;

use crate::keys::{self, Table};
use crate::proto::{AttemptEffect, Entry, Piece, SharedValue, Sharing, attempt_effect::Kind};
use crate::store::{Lookup, Store, StoreError};
use crate::values::pieces::{LEAF_BYTES_MAX, PieceId, SHARED_BYTES_MIN, Use, children, leaf_id, node_id, splice_value};

/// The minimum, average and maximum size of a leaf. Small leaves make an edit cheap, because it rewrites one or two of
/// them. But each leaf costs two rows.
const LEAF_BYTES: [usize; 3] = [1 << 10, 4 << 10, 16 << 10];
/// The usual and the largest number of names in a node.
const CHILDREN: u8 = 16;
const CHILDREN_MAX: usize = 64;

/// Replaces the large values in the effects of one attempt by references and pieces.
pub struct Sharer<'a> {
    store: &'a dyn Store,
    applied: Lsn,
    is_keyed: bool,
    /// The pieces that earlier effects contain, which need not be sent again. The journal refers to them for as long as
    /// later effects of the same start can be applied.
    sent: BTreeSet<Bytes>,
}

impl<'a> Sharer<'a> {
    /// Creates a sharer for a `store` that contains the records up to `applied`. `earlier` are the effects of the same
    /// start that are not applied yet.
    ///
    /// `is_keyed` is `false` for a handler without a key. It has no state with which its result could share pieces, so
    /// the result is cut into a few large leaves.
    pub fn new<'e>(
        store: &'a dyn Store,
        applied: Lsn,
        is_keyed: bool,
        earlier: impl Iterator<Item = &'e AttemptEffect>,
    ) -> Self {
        let pieces = earlier.filter_map(|effect| effect.sharing.as_ref()).flat_map(|sharing| &sharing.pieces);
        Self { store, applied, is_keyed, sent: pieces.map(|piece| piece.id.clone()).collect() }
    }

    /// Whether an effect is large enough for [`Self::share`] to change it.
    pub fn is_large(effect: &AttemptEffect) -> bool {
        matches!(&effect.kind, Some(Kind::Command(entry)) if SHARED_BYTES_MIN <= entry.payload.len())
    }

    /// Cuts the value out of an effect that reads or sets a large state value, or returns a large result. Other effects
    /// stay unchanged. Returns `true` if pieces were omitted, because the partition or an earlier effect has them.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn share(&mut self, effect: &mut AttemptEffect) -> Result<bool, StoreError> {
        let Some(Kind::Command(entry)) = &mut effect.kind else {
            return Ok(false);
        };
        let Some((name, value)) = value_in(entry).filter(|(_, value)| value.len() >= SHARED_BYTES_MIN) else {
            return Ok(false);
        };
        // The decoder returns slices of its input, so the address of the value gives its offset in the payload.
        let Some(offset) = value.first().and_then(|first| entry.payload.element_offset(first)) else {
            return Ok(false);
        };
        let (root, mut all) = split(&value, self.is_keyed);
        let mut pieces = Vec::new();
        let mut open = vec![root];
        while let Some(id) = open.pop() {
            if self.sent.contains(&id[..]) || matches!(Use::read(self.store, &id)?, Some(Use::References(_))) {
                continue;
            }
            let content = all.remove(&id).expect("a piece of the tree is sent once");
            open.extend(children(&id, &content));
            let id = Bytes::copy_from_slice(&id);
            self.sent.insert(id.clone());
            pieces.push(Piece { id, content });
        }
        let rest = [&entry.payload[..offset], &entry.payload[offset + value.len()..]];
        effect.sharing = Some(Box::new(Sharing {
            value: Some(SharedValue {
                root: Bytes::copy_from_slice(&root),
                size: value.len() as u64,
                offset: offset as u32,
            }),
            name: Bytes::copy_from_slice(&name),
            pieces,
            seen: self.applied.0,
        }));
        entry.payload = rest.concat().into();
        Ok(!all.is_empty())
    }
}

/// Undoes [`Sharer::share`] for the effects of one start that are not applied.
pub struct Unshared<'a> {
    store: &'a dyn Store,
    /// The pieces in the effects, by the keys that their rows would have.
    pieces: BTreeMap<Bytes, Bytes>,
}

impl<'a> Unshared<'a> {
    /// Reads pieces from `effects`, and those that they omit from `store`.
    pub fn new<'e>(store: &'a dyn Store, effects: impl Iterator<Item = &'e AttemptEffect>) -> Self {
        let pieces = effects.filter_map(|effect| effect.sharing.as_ref()).flat_map(|sharing| &sharing.pieces);
        let pieces = pieces.map(|piece| (keys::piece(Table::Piece, &piece.id), piece.content.clone()));
        Self { store, pieces: pieces.collect() }
    }

    /// Puts the value back into `rest`, the entry of `effect`.
    ///
    /// # Errors
    /// A piece cannot be read.
    pub fn entry(&self, mut rest: RawEntry, effect: &AttemptEffect) -> Result<RawEntry, StoreError> {
        if let Some(value) = effect.sharing.as_ref().and_then(|sharing| sharing.value.as_ref()) {
            rest.payload = splice_value(self, value, &rest.payload)?;
        }
        Ok(rest)
    }
}

impl Lookup for Unshared<'_> {
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.pieces.get(key).map_or_else(|| self.store.get(key), |piece| Ok(Some(piece.clone())))
    }
}

/// Returns the name of the state entry and the value in a journal entry, or `None` if the entry has no value to share.
/// The name is empty unless the entry sets state.
fn value_in(entry: &Entry) -> Option<(Bytes, Bytes)> {
    use wire::{get_eager_state_command, output_command};
    let payload = entry.payload.clone();
    match MessageType::from_code(entry.ty.try_into().ok()?)? {
        MessageType::SetState => {
            let command = wire::SetStateCommand::decode(payload).ok()?;
            Some((command.key, command.value?.content))
        }
        MessageType::GetEagerState => match wire::GetEagerStateCommand::decode(payload).ok()?.result? {
            get_eager_state_command::Result::Value(value) => Some((Bytes::new(), value.content)),
            get_eager_state_command::Result::Void(_) => None,
        },
        MessageType::Output => match wire::OutputCommand::decode(payload).ok()?.result? {
            output_command::Result::Value(value) => Some((Bytes::new(), value.content)),
            output_command::Result::Failure(_) => None,
        },
        _ => None,
    }
}

/// Splits a value into a tree of pieces. Returns the name of the root, and all pieces by their names.
fn split(value: &Bytes, by_content: bool) -> (PieceId, BTreeMap<PieceId, Bytes>) {
    let [least, usual, most] = LEAF_BYTES;
    let leaves: Vec<Bytes> = if by_content {
        FastCDC::new(value, least, usual, most)
            .map(|chunk| value.slice(chunk.offset..chunk.offset + chunk.length))
            .collect()
    } else {
        value.chunks(LEAF_BYTES_MAX).map(|chunk| value.slice_ref(chunk)).collect()
    };
    let mut pieces = BTreeMap::new();
    let mut add = |id, content| {
        pieces.insert(id, content);
        id
    };
    let mut level: Vec<PieceId> = leaves.into_iter().map(|leaf| add(leaf_id(&leaf), leaf)).collect();
    while level.len() > 1 {
        let mut rest = &level[..];
        let mut nodes = Vec::new();
        while !rest.is_empty() {
            // The hash of a child decides whether it ends its node. A node gets at least two children unless only one
            // is left, so each level is shorter than the one below.
            let is_last = |length: &usize| rest[length - 1][1].is_multiple_of(CHILDREN);
            let most = rest.len().min(CHILDREN_MAX);
            let (names, following) = rest.split_at((2..most).find(is_last).unwrap_or(most));
            let content = Bytes::from(names.concat());
            nodes.push(add(node_id(&content), content));
            rest = following;
        }
        level = nodes;
    }
    (level[0], pieces)
}
