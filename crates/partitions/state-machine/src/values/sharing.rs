//! What a leader does before it proposes a large value: it cuts the value out of its entry, splits it into pieces, and
//! leaves out those that the partition has.
//!
//! The content decides where pieces end, so that an edit changes only the pieces around it. Replicas store what the
//! command says, so the way of splitting can change without a new version. Start at [`Sharer::share`].

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::{MessageType, proto as wire};
use abide_types::Lsn;
use bytes::Bytes;
use fastcdc::v2020::FastCDC;
use prost::Message as _;

use crate::proto::{AttemptEffect, Entry, Piece, SharedValue, Sharing, attempt_effect::Kind};
use crate::store::{Store, StoreError};
use crate::values::pieces::{LEAF_BYTES_MAX, PieceId, SHARED_BYTES_MIN, Use, children, leaf_id, node_id};

/// The least, the usual and the largest size of a leaf. An edit writes a leaf or two again, and each leaf costs two
/// rows.
const LEAF_BYTES: [usize; 3] = [1 << 10, 4 << 10, 16 << 10];
/// The usual and the largest number of names in a node.
const CHILDREN: u8 = 16;
const CHILDREN_MAX: usize = 64;

/// Replaces the large values in the effects of one attempt.
pub struct Sharer<'a> {
    store: &'a dyn Store,
    applied: Lsn,
    is_keyed: bool,
    /// The pieces in earlier effects. The journal keeps them while later effects can apply.
    sent: BTreeSet<Bytes>,
}

impl<'a> Sharer<'a> {
    /// For a `store` after the record `applied`. `earlier` are the effects of the same start that are not applied. A
    /// handler without a key has no state that its result could resemble, so the result gets few large leaves.
    pub fn new<'e>(
        store: &'a dyn Store,
        applied: Lsn,
        is_keyed: bool,
        earlier: impl Iterator<Item = &'e AttemptEffect>,
    ) -> Self {
        let pieces = earlier.filter_map(|it| it.sharing.as_ref()).flat_map(|it| &it.pieces);
        Self { store, applied, is_keyed, sent: pieces.map(|piece| piece.id.clone()).collect() }
    }

    /// Whether an effect is large enough for [`Self::share`] to change it.
    pub fn is_large(effect: &AttemptEffect) -> bool {
        matches!(&effect.kind, Some(Kind::Command(entry)) if SHARED_BYTES_MIN <= entry.payload.len())
    }

    /// Cuts the value out of an effect that reads or sets a large state value, or returns a large result. Returns
    /// whether it has left out pieces.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn share(&mut self, effect: &mut AttemptEffect) -> Result<bool, StoreError> {
        let Some(Kind::Command(entry)) = &mut effect.kind else {
            return Ok(false);
        };
        let Some((name, value)) = value_in(entry).filter(|(_, it)| SHARED_BYTES_MIN <= it.len()) else {
            return Ok(false);
        };
        // The decoder returns slices of its input.
        let Some(offset) = value.first().and_then(|first| entry.payload.element_offset(first)) else {
            return Ok(false);
        };
        let (root, mut all) = split(&value, self.is_keyed);
        let (mut pieces, mut open) = (Vec::new(), vec![root]);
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

/// The value in an entry that can share it, and the name of the state entry if it sets one.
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

/// The root of a value's tree, and all its pieces.
fn split(value: &Bytes, by_content: bool) -> (PieceId, BTreeMap<PieceId, Bytes>) {
    let [least, usual, most] = LEAF_BYTES;
    let leaves: Vec<Bytes> = if by_content {
        FastCDC::new(value, least, usual, most).map(|it| value.slice(it.offset..it.offset + it.length)).collect()
    } else {
        value.chunks(LEAF_BYTES_MAX).map(|it| value.slice_ref(it)).collect()
    };
    let mut pieces = BTreeMap::new();
    let mut add = |id, content| {
        pieces.insert(id, content);
        id
    };
    let mut level: Vec<PieceId> = leaves.into_iter().map(|leaf| add(leaf_id(&leaf), leaf)).collect();
    while 1 < level.len() {
        let mut rest = &level[..];
        let mut nodes = Vec::new();
        while !rest.is_empty() {
            // With at least two names in a node, each level is shorter.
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
