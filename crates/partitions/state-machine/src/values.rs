//! Large values that rows refer to instead of containing them.
//!
//! A value is a tree of *pieces*: leaves have bytes of the value, and nodes have the names of other pieces. Each piece has a
//! count of the rows and nodes that refer to it. The leader names the pieces of states and results by their hashes, so that
//! versions of a value share the pieces that they have in common. Other values rarely repeat, and their pieces are named by
//! the record that has stored them.
//!
//! A command leaves out the pieces that its leader has seen in use (see [`crate::sharing`]). An earlier command can remove
//! their last reference meanwhile. Such a piece therefore becomes *garbage* first, and is deleted only after a command whose
//! leader has seen that. For the same reason, the leader can still read the values in the actions of the last record. Start at
//! [`Transaction::store_value`], [`Transaction::retain`] and [`ValueReader`].

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{Feature, Lsn};
use bytes::{Buf as _, Bytes};
use sha2::{Digest as _, Sha256};

use crate::apply::Transaction;
use crate::keys::{self, Table};
use crate::proto::{Piece, SharedValue};
use crate::store::{Lookup, StoreError};

/// Smaller values stay in their rows.
pub const SHARED_BYTES_MIN: usize = 4096;

/// The size of the leaves of a value that is not split by its content. A reader holds one leaf at a time.
pub const LEAF_BYTES_MAX: usize = 1 << 20;

/// The name of a piece: whether it is a node (1), and the beginning of the SHA-256 of its content (23). Clients choose the
/// content, so the hash has to resist collisions. Instead of the hash, it can have incarnation(8) number(4) and zeros.
pub(crate) type PieceId = [u8; 24];

const LEAF: u8 = 0;
const NODE: u8 = 1;

pub(crate) fn leaf_id(content: &[u8]) -> PieceId {
    id_of(LEAF, content)
}

pub(crate) fn node_id(content: &[u8]) -> PieceId {
    id_of(NODE, content)
}

fn id_of(kind: u8, content: &[u8]) -> PieceId {
    let mut id = [kind; _];
    let length = id.len() - 1;
    id[1..].copy_from_slice(&Sha256::digest(content)[..length]);
    id
}

fn is_node(id: &[u8]) -> bool {
    id.first() == Some(&NODE)
}

/// Whether the row with this key has bytes of a value.
pub(crate) fn is_leaf_row(key: &[u8]) -> bool {
    key.starts_with(&[Table::Piece as u8, LEAF])
}

/// The names in a piece. A leaf has none.
pub(crate) fn children<'a>(id: &[u8], content: &'a [u8]) -> &'a [PieceId] {
    match is_node(id) {
        true => content.as_chunks().0,
        false => &[],
    }
}

/// A row of [`Table::PieceUse`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// This many rows and nodes refer to the piece.
    References(u64),
    /// None has since the record with this incarnation.
    GarbageSince(u64),
}

impl Use {
    /// `None` if the piece is not stored.
    pub(crate) fn read(
        rows: &(impl Lookup + ?Sized),
        id: &[u8],
    ) -> Result<Option<Self>, StoreError> {
        let Some(mut row) = rows.row(&keys::piece(Table::PieceUse, id))? else {
            return Ok(None);
        };
        match (row.try_get_u64(), row.try_get_u64()) {
            (Ok(0), Ok(since)) => Ok(Some(Self::GarbageSince(since))),
            (Ok(count @ 1..), Err(_)) => Ok(Some(Self::References(count))),
            _ => Err(StoreError::contradiction("decode the use of a piece", id)),
        }
    }

    pub(crate) fn to_bytes(self) -> Bytes {
        match self {
            Self::References(count) => Bytes::copy_from_slice(&count.to_be_bytes()),
            Self::GarbageSince(since) => [[0; 8], since.to_be_bytes()].concat().into(),
        }
    }
}

fn read_piece(rows: &(impl Lookup + ?Sized), id: &[u8]) -> Result<Bytes, StoreError> {
    let piece = rows.row(&keys::piece(Table::Piece, id))?;
    piece.ok_or_else(|| StoreError::contradiction("find a piece of a value", id))
}

/// Reads a value leaf by leaf. Pieces never change, so the rows can be of a later state each time.
#[derive(Debug)]
pub struct ValueReader {
    root: Bytes,
    /// The pieces that are not read yet, the next one last.
    open: Vec<Bytes>,
    bytes_left: u64,
}

impl ValueReader {
    /// A reader at the beginning of `value`.
    pub fn new(value: &SharedValue) -> Self {
        Self {
            root: value.root.clone(),
            open: vec![value.root.clone()],
            bytes_left: value.size,
        }
    }

    /// The next bytes. `None` after the last ones.
    ///
    /// # Errors
    /// A piece cannot be read, or the pieces do not have the size of the value.
    pub fn next(&mut self, rows: &(impl Lookup + ?Sized)) -> Result<Option<Bytes>, StoreError> {
        let wrong_size = || StoreError::contradiction("assemble a value", &self.root);
        while let Some(id) = self.open.pop() {
            let content = read_piece(rows, &id)?;
            if !is_node(&id) {
                let left = self.bytes_left.checked_sub(content.len() as u64);
                self.bytes_left = left.ok_or_else(wrong_size)?;
                return Ok(Some(content));
            }
            let children = children(&id, &content).iter().rev();
            (self.open).extend(children.map(|child| content.slice_ref(child)));
        }
        match self.bytes_left {
            0 => Ok(None),
            _ => Err(wrong_size()),
        }
    }
}

/// Reads a value.
pub(crate) fn read_value(
    rows: &(impl Lookup + ?Sized),
    value: &SharedValue,
) -> Result<Bytes, StoreError> {
    splice_value(rows, value, &[])
}

/// Reads a value, and inserts it into the bytes from which it was cut.
pub(crate) fn splice_value(
    rows: &(impl Lookup + ?Sized),
    value: &SharedValue,
    rest: &[u8],
) -> Result<Bytes, StoreError> {
    let (before, after) = (rest.split_at_checked(value.offset as usize))
        .ok_or_else(|| StoreError::contradiction("assemble a value", &value.root))?;
    let size = value.size as usize + rest.len();
    let (mut reader, mut whole) = (ValueReader::new(value), Vec::new());
    while let Some(leaf) = reader.next(rows)? {
        if leaf.len() == size {
            return Ok(leaf);
        }
        if whole.is_empty() {
            whole.reserve_exact(size);
            whole.extend_from_slice(before);
        }
        whole.extend_from_slice(&leaf);
    }
    whole.extend_from_slice(after);
    Ok(whole.into())
}

/// The pieces that a command brings, by their names.
fn by_id(pieces: &[Piece]) -> BTreeMap<&[u8], &[u8]> {
    (pieces.iter())
        .map(|piece| (&piece.id[..], &piece.content[..]))
        .collect()
}

impl Transaction<'_> {
    /// Whether each piece of a value is stored or among `pieces`.
    pub(crate) fn is_available(
        &self,
        value: &SharedValue,
        pieces: &[Piece],
    ) -> Result<bool, StoreError> {
        let pieces = by_id(pieces);
        let (mut open, mut seen) = (vec![&value.root[..]], BTreeSet::new());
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

    /// Counts a new reference to a value that [is available](Self::is_available), and stores the `pieces` that it needs.
    pub(crate) fn retain(
        &mut self,
        value: &SharedValue,
        pieces: &[Piece],
    ) -> Result<(), StoreError> {
        let pieces = by_id(pieces);
        let mut open = vec![&value.root[..]];
        while let Some(id) = open.pop() {
            let key = keys::piece(Table::PieceUse, id);
            let first = Use::References(1).to_bytes();
            match Use::read(self.store, id)? {
                Some(Use::References(count)) => {
                    self.store.put(key, Use::References(count + 1).to_bytes())
                }
                Some(Use::GarbageSince(since)) => {
                    self.store.delete(keys::garbage(since, id));
                    self.store.put(key, first);
                }
                None => {
                    let content = pieces
                        .get(id)
                        .ok_or_else(|| StoreError::contradiction("find a piece of a value", id))?;
                    self.create_piece(id, content);
                    open.extend(children(id, content).iter().map(|child| &child[..]));
                }
            }
        }
        Ok(())
    }

    /// Whether bytes of this size belong into a shared value instead of a row.
    pub(crate) fn is_large(&self, size: usize) -> bool {
        SHARED_BYTES_MIN <= size && self.has(Feature::BoundedRecords)
    }

    /// Stores a new value with one reference. It is not hashed, because each replica would have to do that.
    pub(crate) fn store_value(&mut self, content: &[u8]) -> SharedValue {
        let leaves = content.chunks(LEAF_BYTES_MAX);
        let leaves: Vec<PieceId> = leaves.map(|leaf| self.store_piece(LEAF, leaf)).collect();
        let root = match leaves[..] {
            [only] => only,
            _ => self.store_piece(NODE, leaves.as_flattened()),
        };
        SharedValue {
            root: Bytes::copy_from_slice(&root),
            size: content.len() as u64,
            offset: 0,
        }
    }

    /// Moves a large value out of a message, and leaves it empty there.
    pub(crate) fn store_if_large(&mut self, value: &mut Bytes) -> Option<SharedValue> {
        (self.is_large(value.len())).then(|| self.store_value(&std::mem::take(value)))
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
        let (first, content) = (
            Use::References(1).to_bytes(),
            Bytes::copy_from_slice(content),
        );
        self.store.create(keys::piece(Table::PieceUse, id), first);
        self.store.create(keys::piece(Table::Piece, id), content);
        self.earn_upkeep();
    }

    /// Stores a value as one piece that is named by its hash, with one reference. Version 7 does so.
    pub(crate) fn retain_whole(&mut self, content: Bytes) -> Result<SharedValue, StoreError> {
        let value = SharedValue {
            root: Bytes::copy_from_slice(&leaf_id(&content)),
            size: content.len() as u64,
            offset: 0,
        };
        let id = value.root.clone();
        self.retain(&value, &[Piece { id, content }])?;
        Ok(value)
    }

    /// Removes a reference to a piece.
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
        self.store
            .put(keys::piece(Table::PieceUse, id), remaining.to_bytes());
        Ok(())
    }

    /// Deletes up to `count` pieces that were garbage after the record `seen`.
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
