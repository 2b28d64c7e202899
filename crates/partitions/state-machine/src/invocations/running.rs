//! Loads and saves the rows of running invocations through the [cache](super::decoded).

use abide_types::InvocationId;
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::keys;
use crate::proto::{Invocation, Status};
use crate::store::{StoreError, decode_row};

/// A larger row is not kept.
const ROW_BYTES_MAX: usize = 1024;

impl Transaction<'_> {
    /// Like [`Self::load`], for the commands about an attempt.
    pub(crate) fn load_running(&mut self, id: &InvocationId) -> Result<Option<Box<Invocation>>, StoreError> {
        let Some(row) = self.store.get(&keys::invocation(id))? else {
            return Ok(None);
        };
        let invocation = match self.decoded.place_of(id).take_if(|(known, _)| *known == row) {
            Some((_, invocation)) => invocation,
            None => decode_row("decode invocation", id, row)?,
        };
        self.note_row(id, &invocation);
        Ok(Some(invocation))
    }

    /// Like [`Self::save`], and keeps the row if more steps can follow. It must not contain a slice of the record,
    /// except in its outcome or in what it awaits: the cache would keep the whole record in memory.
    pub(crate) fn save_running(&mut self, id: &InvocationId, mut invocation: Box<Invocation>) {
        invocation.modified_at = self.at.0;
        self.report_row(id, Some(&*invocation));
        let row = Bytes::from(invocation.encode_to_vec());
        let continues =
            invocation.status() == Status::Invoked && invocation.outcome.is_none() && invocation.awaiting.is_empty();
        if continues && row.len() <= ROW_BYTES_MAX {
            *self.decoded.place_of(id) = Some((row.clone(), invocation));
        }
        self.store.put(keys::invocation(id), row);
    }
}
