//! What holds for the rows of streams.

use super::{Check, CheckError, ensure, id_in};
use crate::keys::Table;
use crate::streams::{check, decode_stream};

impl Check<'_> {
    pub(super) fn streams(&mut self) -> Result<(), CheckError> {
        for (key, row) in self.rows(Table::Stream)? {
            let id = id_in(&key)?;
            let stream = decode_stream(&id, row)?;
            ensure!(check::is_whole(self.store, &id, &stream)?, "a stream lacks some of its rows: {stream:?}");
            ensure!(
                (1..=stream.expires_at.max(1)).contains(&stream.due)
                    && self.store.get(&check::expiry_key(&id, &stream))?.is_some(),
                "a stream would not be deleted in time: {stream:?}"
            );
        }
        for table in check::PARTS {
            for key in self.rows(table)?.into_keys() {
                ensure!(check::has_owner(self.store, &key)?, "nothing would delete the row {key:x?} of a stream");
            }
        }
        Ok(())
    }
}
