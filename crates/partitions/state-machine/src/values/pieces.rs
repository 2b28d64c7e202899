//! Names and reads the pieces of [large values](crate::values::references). Start at [`ValueReader`].

use bytes::{Buf as _, Bytes};
use ring::digest::{SHA256, digest};

use crate::keys::{self, LEAF, Table};
use crate::proto::SharedValue;
use crate::store::{Lookup, StoreError};

/// Smaller values stay in their rows.
pub const SHARED_BYTES_MIN: usize = 4096;

/// The size of the leaves of a value that is not split by its content. A reader holds one leaf at a time.
pub const LEAF_BYTES_MAX: usize = 1 << 20;

/// The name of a piece. The first byte is 1 for a node and 0 for a leaf. The other 23 bytes have one of two forms:
///
/// - The beginning of the SHA-256 of the content. Clients choose the content, so the hash has to resist collisions.
/// - incarnation(8) number(4) and zeros, for a piece that is named by the record that has stored it.
pub(crate) type PieceId = [u8; 24];

pub(crate) const NODE: u8 = 1;

pub(crate) fn leaf_id(content: &[u8]) -> PieceId {
    id_of(LEAF, content)
}

pub(crate) fn node_id(content: &[u8]) -> PieceId {
    id_of(NODE, content)
}

fn id_of(kind: u8, content: &[u8]) -> PieceId {
    let mut id = [kind; _];
    let length = id.len() - 1;
    // On processors without instructions for SHA-256, `ring` is several times as fast as `sha2`.
    id[1..].copy_from_slice(&digest(&SHA256, content).as_ref()[..length]);
    id
}

pub(crate) fn is_node(id: &[u8]) -> bool {
    id.first() == Some(&NODE)
}

/// Returns the names of the pieces to which a node refers. A leaf has none.
pub(crate) fn children<'a>(id: &[u8], content: &'a [u8]) -> &'a [PieceId] {
    if is_node(id) { content.as_chunks().0 } else { &[] }
}

/// A row of [`Table::PieceUse`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    /// This many rows and nodes refer to the piece.
    References(u64),
    /// Nothing refers to the piece. The record with this incarnation has removed the last reference.
    GarbageSince(u64),
}

impl Use {
    /// Reads the use of the piece `id`. Returns `None` if the piece is not stored.
    pub(crate) fn read(rows: &(impl Lookup + ?Sized), id: &[u8]) -> Result<Option<Self>, StoreError> {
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

pub(crate) fn read_piece(rows: &(impl Lookup + ?Sized), id: &[u8]) -> Result<Bytes, StoreError> {
    let piece = rows.row(&keys::piece(Table::Piece, id))?;
    piece.ok_or_else(|| StoreError::contradiction("find a piece of a value", id))
}

/// Reads a value leaf by leaf. Pieces never change, so each call may read from a later state of the store.
#[derive(Debug)]
pub struct ValueReader {
    root: Bytes,
    /// A stack of the pieces that are not read yet.
    open: Vec<Bytes>,
    bytes_left: u64,
}

impl ValueReader {
    /// A reader at the beginning of `value`.
    pub fn new(value: &SharedValue) -> Self {
        Self { root: value.root.clone(), open: vec![value.root.clone()], bytes_left: value.size }
    }

    /// Returns the next leaf of the value, or `None` after the last one.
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
            self.open.extend(children.map(|child| content.slice_ref(child)));
        }
        match self.bytes_left {
            0 => Ok(None),
            _ => Err(wrong_size()),
        }
    }
}

/// Reads a value.
pub(crate) fn read_value(rows: &(impl Lookup + ?Sized), value: &SharedValue) -> Result<Bytes, StoreError> {
    splice_value(rows, value, &[])
}

/// Reads a value, and inserts it at its offset into `rest`, the bytes from which it was cut.
pub(crate) fn splice_value(
    rows: &(impl Lookup + ?Sized),
    value: &SharedValue,
    rest: &[u8],
) -> Result<Bytes, StoreError> {
    let (before, after) = rest
        .split_at_checked(value.offset as usize)
        .ok_or_else(|| StoreError::contradiction("assemble a value", &value.root))?;
    let size = value.size as usize + rest.len();
    let mut reader = ValueReader::new(value);
    let mut whole = Vec::new();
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
