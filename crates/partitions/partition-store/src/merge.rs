//! Merges RocksDB and the overlays above it into one ordered scan.

use std::borrow::Cow;
use std::ops::ControlFlow;

use bytes::Bytes;
use rocksdb::{DBAccess, DBRawIteratorWithThreadMode};

/// The key of a changed row, and its value unless it is deleted.
pub(crate) type Change<'a> = (&'a [u8], Option<&'a Bytes>);

/// The value of a row during its visit.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    InOverlay(&'a Bytes),
    /// Valid only until the iterator moves.
    InBlock(&'a [u8]),
}

impl<'a> Value<'a> {
    pub(crate) fn as_slice(self) -> &'a [u8] {
        match self {
            Self::InOverlay(value) => value,
            Self::InBlock(value) => value,
        }
    }

    pub(crate) fn to_bytes(self) -> Cow<'a, Bytes> {
        match self {
            Self::InOverlay(value) => Cow::Borrowed(value),
            Self::InBlock(value) => Cow::Owned(Bytes::copy_from_slice(value)),
        }
    }
}

/// Passes the rows from `from` on to `visit` in order until it returns `Break`. The first overlay that contains a key
/// determines its row. The caller restricts `overlays` and `base` to the range; a `base` of `None` has no rows.
pub(crate) fn scan<'a, D: DBAccess>(
    overlays: impl Iterator<Item: Iterator<Item = Change<'a>>>,
    base: Option<DBRawIteratorWithThreadMode<'_, D>>,
    from: &[u8],
    mut visit: impl FnMut(&[u8], Value<'_>) -> ControlFlow<()>,
) -> Result<(), rocksdb::Error> {
    let mut layers: Vec<_> = overlays.map(Iterator::peekable).collect();
    let mut base = base;
    if let Some(base) = &mut base {
        base.seek(from);
    }
    loop {
        let base_key = base.as_ref().and_then(|base| base.key());
        let least = layers.iter_mut().filter_map(|layer| layer.peek().map(|(key, _)| *key)).min();
        let in_base = match (least, base_key) {
            (None, None) => break,
            (None, Some(_)) => true,
            (Some(_), None) => false,
            (Some(least), Some(base_key)) if base_key < least => true,
            (Some(_), Some(_)) => false,
        };
        if in_base {
            let (Some(base), Some(key)) = (&base, base_key) else {
                break;
            };
            if visit(key, Value::InBlock(base.value().unwrap_or_default())).is_break() {
                return Ok(());
            }
        } else if let Some(least) = least {
            let mut newest = None;
            for layer in &mut layers {
                if let Some((_, value)) = layer.next_if(|(key, _)| *key == least) {
                    newest = newest.or(Some(value));
                }
            }
            if let Some(value) = newest.flatten()
                && visit(least, Value::InOverlay(value)).is_break()
            {
                return Ok(());
            }
            if base_key != Some(least) {
                continue;
            }
        }
        if let Some(base) = &mut base {
            base.next();
        }
    }
    // An iterator is also invalid after reading a damaged block, so check its status.
    base.map_or(Ok(()), |base| base.status())
}
