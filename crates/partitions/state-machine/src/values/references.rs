//! Large values that rows refer to instead of containing them.
//!
//! A value is a tree of *pieces*: leaves have bytes of the value, and nodes have the names of other pieces. Each piece
//! has a count of the rows and nodes that refer to it. The leader names the pieces of states and results by their
//! hashes, so that versions of a value share the pieces that they have in common. Other values rarely repeat, and their
//! pieces are named by the record that has stored them.
//!
//! The leader omits from a command the pieces that are in use when it proposes the command (see
//! [`crate::values::sharing`]). But an earlier command that is not applied yet can remove the last reference to such a
//! piece. A piece without references is therefore not deleted at once. It becomes *garbage*, and a new reference can
//! revive it.
//!
//! Commands state the last record that their leader had applied, as `seen`. For example, record 100 removes the last
//! reference to a piece. The piece may be deleted after a command with a `seen` of 100 or more. The leader then knew
//! that the piece was garbage, so no later command omits it.
//!
//! The delay also lets the leader read the values in the actions of the last record. Start at
//! [`Transaction::store_value`], [`Transaction::retain`] and [`crate::ValueReader`].

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Feature, Lsn};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys::{self, LEAF, Table};
use crate::proto::{Piece, SharedValue};
use crate::store::StoreError;
use crate::values::pieces::{
    LEAF_BYTES_MAX, NODE, PieceId, SHARED_BYTES_MIN, Use, children, is_node, leaf_id, read_piece,
};

/// Maps the names of the pieces in a command to their contents.
fn by_id(pieces: &[Piece]) -> BTreeMap<&[u8], &[u8]> {
    pieces.iter().map(|piece| (&piece.id[..], &piece.content[..])).collect()
}

impl Transaction<'_> {
    /// Whether each piece of a value is stored or among `pieces`.
    pub(crate) fn is_available(&self, value: &SharedValue, pieces: &[Piece]) -> Result<bool, StoreError> {
        let pieces = by_id(pieces);
        let mut open = vec![&value.root[..]];
        let mut seen = BTreeSet::new();
        while let Some(id) = open.pop() {
            if !seen.insert(id) || Use::read(self.store, id)?.is_some() {
                continue;
            }
            let Some(content) = pieces.get(id) else {
                return Ok(false);
            };
            open.extend(children(id, content).iter().map(|child| &child[..]));
        }
        Ok(true)
    }

    /// Adds a reference to a value, which must be [available](Self::is_available). Pieces of the value that are not
    /// stored yet are taken from `pieces`.
    pub(crate) fn retain(&mut self, value: &SharedValue, pieces: &[Piece]) -> Result<(), StoreError> {
        let pieces = by_id(pieces);
        let mut open = vec![&value.root[..]];
        while let Some(id) = open.pop() {
            let key = keys::piece(Table::PieceUse, id);
            let first = Use::References(1).to_bytes();
            match Use::read(self.store, id)? {
                Some(Use::References(count)) => self.store.put(key, Use::References(count + 1).to_bytes()),
                Some(Use::GarbageSince(since)) => {
                    self.store.delete(keys::garbage(since, id));
                    self.store.put(key, first);
                }
                None => {
                    let content =
                        pieces.get(id).ok_or_else(|| StoreError::contradiction("find a piece of a value", id))?;
                    self.create_piece(id, content);
                    open.extend(children(id, content).iter().map(|child| &child[..]));
                }
            }
        }
        Ok(())
    }

    /// Whether `size` bytes are stored as a shared value instead of in a row.
    pub(crate) fn is_large(&self, size: usize) -> bool {
        if !self.has(Feature::BoundedRecords) {
            return false;
        }
        size >= SHARED_BYTES_MIN
    }

    /// Stores a new value with one reference. Its pieces are named by this record, because hashing them would cost time
    /// on each replica.
    pub(crate) fn store_value(&mut self, content: &[u8]) -> SharedValue {
        let leaves = content.chunks(LEAF_BYTES_MAX);
        let leaves: Vec<PieceId> = leaves.map(|leaf| self.store_piece(LEAF, leaf)).collect();
        let root = match leaves[..] {
            [only] => only,
            _ => self.store_piece(NODE, leaves.as_flattened()),
        };
        SharedValue { root: Bytes::copy_from_slice(&root), size: content.len() as u64, offset: 0 }
    }

    /// If `value` is large, stores it as a shared value, leaves it empty, and returns the reference.
    pub(crate) fn store_if_large(&mut self, value: &mut Bytes) -> Option<SharedValue> {
        self.is_large(value.len()).then(|| self.store_value(&std::mem::take(value)))
    }

    fn store_piece(&mut self, kind: u8, content: &[u8]) -> PieceId {
        let (lsn, number) = self.unique();
        let mut id: PieceId = [0; _];
        id[0] = kind;
        id[1..9].copy_from_slice(&self.term.incarnation(lsn).to_be_bytes());
        id[9..13].copy_from_slice(&number.to_be_bytes());
        self.create_piece(&id, content);
        id
    }

    fn create_piece(&mut self, id: &[u8], content: &[u8]) {
        let first = Use::References(1).to_bytes();
        let content = Bytes::copy_from_slice(content);
        self.store.create(keys::piece(Table::PieceUse, id), first);
        self.store.create(keys::piece(Table::Piece, id), content);
        self.earn_upkeep();
    }

    /// Stores a value as a single piece that is named by its hash, and adds a reference to it. Only version 7 stores
    /// values in this way.
    pub(crate) fn retain_whole(&mut self, content: Bytes) -> Result<SharedValue, StoreError> {
        let value =
            SharedValue { root: Bytes::copy_from_slice(&leaf_id(&content)), size: content.len() as u64, offset: 0 };
        let id = value.root.clone();
        self.retain(&value, &[Piece { id, content }])?;
        Ok(value)
    }

    /// Removes a reference to a piece. Without references, the piece becomes garbage.
    pub(crate) fn release(&mut self, id: &[u8]) -> Result<(), StoreError> {
        let remaining = match Use::read(self.store, id)? {
            Some(Use::References(1)) => {
                let since = self.term.incarnation(self.lsn);
                let key = keys::garbage(since, id);
                self.heads.garbage.note(&key);
                self.store.create(key, Bytes::new());
                Use::GarbageSince(since)
            }
            Some(Use::References(count)) => Use::References(count - 1),
            _ => return Err(StoreError::contradiction("release a piece of a value", id)),
        };
        self.store.put(keys::piece(Table::PieceUse, id), remaining.to_bytes());
        Ok(())
    }

    /// Deletes up to `count` pieces that became garbage in the record `seen` or earlier. Deleting a node releases its
    /// children, which can become garbage in turn.
    pub(crate) fn collect_garbage(&mut self, seen: Lsn, count: usize) -> Result<(), StoreError> {
        let until = self.term.incarnation(seen);
        for _ in 0..count {
            let Some((key, _)) = self.heads.garbage.first(self.store, until)? else {
                break;
            };
            let id = keys::piece_in_garbage(&key);
            if is_node(id) {
                for child in children(id, &read_piece(self.store, id)?) {
                    self.release(child)?;
                }
            }
            self.store.delete(keys::piece(Table::Piece, id));
            self.store.delete(keys::piece(Table::PieceUse, id));
            self.store.delete(key.clone());
        }
        Ok(())
    }
}
