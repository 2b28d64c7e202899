//! Iterates over whole tables, which can be larger than the memory.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::keys::{self, Table};
use crate::store::{Store, StoreError};

/// The bytes of rows that are in memory at a time.
const PAGE_BYTES: usize = 1 << 20;

/// Visits the rows of a table in order. `visit` may change the store.
pub(super) fn for_each_row(
    store: &mut dyn Store,
    table: Table,
    mut visit: impl FnMut(&mut dyn Store, Bytes, Bytes) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut from = keys::table_start(table);
    let to = keys::table_end(table);
    loop {
        let mut page = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        store.scan(&from, &to, &mut |key, value| {
            let key = Bytes::copy_from_slice(key);
            if bytes >= PAGE_BYTES {
                next = Some(key);
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            page.push((key, value.clone()));
            ControlFlow::Continue(())
        })?;
        for (key, value) in page {
            visit(store, key, value)?;
        }
        match next {
            Some(key) => from = key,
            None => return Ok(()),
        }
    }
}

/// Deletes the rows of a table that `is_obsolete` selects by their key and value.
pub(super) fn delete_rows(
    store: &mut dyn Store,
    table: Table,
    mut is_obsolete: impl FnMut(&dyn Store, &Bytes, &Bytes) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    for_each_row(store, table, |store, key, value| {
        if is_obsolete(store, &key, &value)? {
            store.delete(key);
        }
        Ok(())
    })
}

/// Whether a row with this prefix exists.
pub(super) fn has_rows(store: &dyn Store, prefix: &[u8]) -> Result<bool, StoreError> {
    let mut found = false;
    store.scan(prefix, &keys::prefix_end(prefix), &mut |_, _| {
        found = true;
        ControlFlow::Break(())
    })?;
    Ok(found)
}
