//! The state of objects and workflows, and the limits for that of objects: a maximum size, and an expiry.
//!
//! The state of an object expires when it was not used for some time. The leader searches for such objects, because
//! only it knows the settings of their services. Start at [`Transaction::set_state`] and [`Transaction::expire_state`].

use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, Timestamp};
use bytes::Bytes;

use crate::action::Action;
use crate::apply::Transaction;
use crate::deletion::retention::EXPIRED_ROWS_MAX;
use crate::keys;
use crate::proto::{self, Invocation};
use crate::state::access::{Object, object};
use crate::state::rows::{StateValue, visit_state};
use crate::store::{Store, StoreError};

impl Transaction<'_> {
    /// Sets or deletes an entry of the handler's object.
    pub(crate) fn set_state(
        &mut self,
        invocation: &mut Invocation,
        name: &[u8],
        value: Option<StateValue>,
    ) -> Result<(), StoreError> {
        let Some(object) = self.open_to_write(invocation)? else {
            return Ok(());
        };
        let row = object.state(name);
        if !self.has_room(invocation, &object.name, &row, name, value.as_ref())? {
            return Ok(());
        }
        match value {
            Some(value) => {
                self.put_state(&object, name, value)?;
                if self.state_limits.expires {
                    self.put_state_use(&object.name.service, &object.name.key);
                }
            }
            None => self.delete_state(row)?,
        }
        Ok(())
    }

    /// Deletes all entries of the handler's object.
    pub(crate) fn clear_state(&mut self, invocation: &mut Invocation) -> Result<(), StoreError> {
        let Some(object) = object(invocation) else {
            return Ok(());
        };
        invocation.state_size = invocation.state_size.map(|_| 0);
        self.delete_prefix(&keys::state_of(&object.service, &object.key))
    }

    /// Returns whether the size limit allows a change of one entry, and updates `invocation.state_size`. A change that
    /// does not enlarge the state is always allowed. A refused change sets `state_excess`.
    fn has_room(
        &mut self,
        invocation: &mut Invocation,
        object: &Object,
        row: &Bytes,
        name: &[u8],
        value: Option<&StateValue>,
    ) -> Result<bool, StoreError> {
        if self.state_limits.size_max == 0 {
            invocation.state_size = None;
            return Ok(true);
        }
        let size_of = |value: &StateValue| name.len() as u64 + value.size();
        let former = StateValue::read(self.store, row)?.as_ref().map_or(0, size_of);
        let size = match invocation.state_size {
            Some(size) => size,
            None => size_of_state(self.store, object)?,
        };
        let next = size.saturating_sub(former) + value.map_or(0, size_of);
        let has_room = next <= self.state_limits.size_max.max(size);
        if !has_room {
            self.state_excess = Some(next);
        }
        invocation.state_size = Some(if has_room { next } else { size });
        Ok(has_room)
    }

    /// Returns the failure for a handler whose last command would have exceeded the size limit, or `None` if it did
    /// not.
    pub(crate) fn take_state_excess(&mut self, invocation: &Invocation) -> Option<proto::Outcome> {
        let size = self.state_excess.take()?;
        let object = object(invocation)?;
        let message = format!(
            "the state of {}/{} would have {size} bytes, but 'state_size_limit' is {}",
            object.service, object.key, self.state_limits.size_max
        );
        Some(proto::Outcome::failed(413, &message))
    }

    /// Records that the handler has used its object now, if the state of the object expires.
    pub(crate) fn record_state_use(&mut self, invocation: &Invocation) -> Result<(), StoreError> {
        if !self.state_limits.expires {
            return Ok(());
        }
        if let Some(object) = object(invocation) {
            let prefix = keys::state_of(&object.service, &object.key);
            if is_empty(self.store, &prefix)? {
                self.store.delete(keys::state_use(&object.service, &object.key));
            } else {
                self.put_state_use(&object.service, &object.key);
            }
        }
        Ok(())
    }

    pub(crate) fn put_state_use(&mut self, service: &str, key: &str) {
        let at = self.retention_start().unwrap_or(self.at);
        let at = Bytes::copy_from_slice(&at.0.to_be_bytes());
        self.store.put(keys::state_use(service, key), at);
    }

    /// Deletes the state of unused objects. The leader read an earlier state, so each one is checked again.
    pub(crate) fn expire_state(&mut self, expire: &proto::ExpireState) -> Result<(), StoreError> {
        self.store_search_position(&expire.position);
        let mut rows = expire.rows_max as usize;
        for unused in &expire.objects {
            let service = unused.service.as_str();
            let key = unused.key.as_str();
            let used = last_state_use(self.store, service, key)?;
            let is_locked = self.store.get(&keys::lock(service, key))?.is_some();
            if is_locked || used.is_some_and(|used| unused.used_before < used.0) {
                continue;
            }
            if !self.delete_expired(service, key, &mut rows)? {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Stores where the leader's search for expired state continues. An empty `position` means that it has ended.
    fn store_search_position(&mut self, position: &[u8]) {
        if !self.has(Feature::History) {
            return;
        }
        let key = keys::table_start(keys::Table::StateUse);
        if position.is_empty() { self.store.delete(key) } else { self.store.put(key, Bytes::copy_from_slice(position)) }
    }

    /// Deletes the expired state of an invocation's object, so that the first attempt of the invocation does not read
    /// it.
    pub(crate) fn expire_state_of(
        &mut self,
        id: &InvocationId,
        invocation: &Invocation,
        used_before: u64,
    ) -> Result<(), StoreError> {
        if has_expired_state(self.store, id, invocation, Timestamp(used_before))?
            && let Some(object) = object(invocation)
        {
            self.delete_expired(&object.service, &object.key, &mut { EXPIRED_ROWS_MAX })?;
        }
        Ok(())
    }

    /// Deletes up to `rows` entries of an object. Returns whether all are deleted.
    fn delete_expired(&mut self, service: &str, key: &str, rows: &mut usize) -> Result<bool, StoreError> {
        let is_complete = self.delete_some(&keys::state_of(service, key), rows)?;
        if is_complete {
            self.store.delete(keys::state_use(service, key));
            self.actions.push(Action::StateExpired);
        }
        Ok(is_complete)
    }
}

/// Whether the object of an invocation has state that has expired, because it was not used after `used_before`.
///
/// State never expires while a handler may have read it. The result is therefore `false` if this invocation is pinned
/// to a deployment, or if another invocation holds the key.
pub fn has_expired_state(
    store: &dyn Store,
    id: &InvocationId,
    invocation: &Invocation,
    used_before: Timestamp,
) -> Result<bool, StoreError> {
    let Some(Object { service, key }) = object(invocation) else {
        return Ok(false);
    };
    if invocation.pinned.is_some() || last_state_use(store, &service, &key)?.is_some_and(|used| used_before < used) {
        return Ok(false);
    }
    let holder = store.get(&keys::lock(&service, &key))?;
    Ok(holder.is_none_or(|holder| holder.starts_with(&id.to_bytes()))
        && !is_empty(store, &keys::state_of(&service, &key))?)
}

/// When an object was last used, if that was recorded.
pub fn last_state_use(store: &dyn Store, service: &str, key: &str) -> Result<Option<Timestamp>, StoreError> {
    let row = store.get(&keys::state_use(service, key))?;
    let at = row.map(|row| row[..].try_into().map(u64::from_be_bytes));
    at.transpose().map(|at| at.map(Timestamp)).map_err(|source: std::array::TryFromSliceError| StoreError {
        what: "decode the last use of an object",
        place: format!("{service}/{key}"),
        source: Some(Box::new(source)),
    })
}

fn size_of_state(store: &dyn Store, object: &Object) -> Result<u64, StoreError> {
    let prefix = keys::state_of(&object.service, &object.key);
    let mut size = 0;
    visit_state(store, &prefix, &mut |name, value| {
        size += name.len() as u64 + value.size();
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(size)
}

fn is_empty(store: &dyn Store, prefix: &Bytes) -> Result<bool, StoreError> {
    let mut is_empty = true;
    store.scan(prefix, &keys::prefix_end(prefix), &mut |_, _| {
        is_empty = false;
        ControlFlow::Break(())
    })?;
    Ok(is_empty)
}
