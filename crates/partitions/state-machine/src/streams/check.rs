//! Checks whether the rows of streams agree with each other. Tests assert this, and a salvage uses it to find the rows
//! to delete.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;

use super::StreamId;
use super::rows::{self, Incarnation};
use crate::keys::{self, Table};
use crate::proto::{Stream, StreamChunk};
use crate::store::{Store, StoreError};

/// The tables whose rows belong to a stream.
pub(crate) const PARTS: [Table; 3] = [Table::StreamPart, Table::StreamData, Table::StreamExpiry];

/// Whether a stream has the rows of all its producers and appends, and each append begins where the previous one ends.
pub(crate) fn is_whole(store: &dyn Store, id: &StreamId, stream: &Stream) -> Result<bool, StoreError> {
    let parts = Incarnation::of(id, stream).parts();
    let mut end = None;
    let mut size = 0;
    let mut producers = 0;
    let mut is_gapless = true;
    let mut large = Vec::new();
    store.scan(&parts, &keys::prefix_end(&parts), &mut |key, row| {
        if rows::is_chunk(key) {
            let chunk = StreamChunk::decode(row.clone()).unwrap_or_default();
            is_gapless &= end.is_none() || end == chunk.start;
            end = chunk.end;
            size += u64::from(chunk.size);
            large.extend(chunk.data.is_empty().then(|| rows::data_of(key)));
        } else {
            producers += 1;
        }
        ControlFlow::Continue(())
    })?;
    for key in large {
        is_gapless &= store.get(&key)?.is_some();
    }
    Ok(is_gapless && (end.is_none() || end == stream.end) && (size, producers) == (stream.size, stream.producers))
}

/// The key of a stream's row in the queue of expiries.
pub(crate) fn expiry_key(id: &StreamId, stream: &Stream) -> Bytes {
    Incarnation::of(id, stream).expiry(stream.due)
}

/// Whether a row in one of the [`PARTS`] tables belongs to an existing stream, or to a deleted one that the upkeep will
/// still remove.
pub(crate) fn has_owner(store: &dyn Store, key: &[u8]) -> Result<bool, StoreError> {
    let is_expiry = key.first() == Some(&(Table::StreamExpiry as u8));
    let incarnation = if is_expiry { Incarnation::of_expiry(key) } else { Incarnation::of_part(key) };
    let Some(incarnation) = incarnation else {
        return Ok(false);
    };
    let stream = rows::load(store, &incarnation.id)?;
    let part = [&[Table::StreamPart as u8], &key[1..]].concat();
    Ok(match stream.filter(|stream| Incarnation::of(&incarnation.id, stream) == incarnation) {
        Some(stream) => !is_expiry || key == incarnation.expiry(stream.due),
        None if is_expiry => key == incarnation.expiry(0),
        // The upkeep finds large data only through its chunk, so the chunk must exist too.
        None => store.get(&incarnation.expiry(0))?.is_some() && store.get(&part)?.is_some(),
    })
}
