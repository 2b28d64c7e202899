//! Lets one exclusive invocation at a time run for each key. Start at [`Transaction::start_or_queue`].
//!
//! The *lock* of a key is a row with the id of the invocation that holds it. Later invocations, and an operator's
//! changes of the state, wait in the key's *inbox* in the order of their arrival.

use abide_types::{Feature, HandlerKind, InvocationId, InvocationTarget};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::keys;
use crate::proto::{self, Invocation, Status};
use crate::store::StoreError;

impl Transaction<'_> {
    /// Starts the invocation, or queues it if another one holds its key.
    pub(crate) fn start_or_queue(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        let Some((service, key)) = exclusive_object(invocation) else {
            self.hide_expired_run(invocation)?;
            self.start(id, invocation);
            return Ok(());
        };
        let lock = keys::lock(&service, &key);
        if self.store.get(&lock)?.is_none() {
            self.store.create(lock, Bytes::from(id));
            self.start(id, invocation);
            return Ok(());
        }
        let (lsn, index) = self.unique();
        self.store.create(keys::inbox(&service, &key, lsn, index), Bytes::from(id));
        invocation.inbox = Some(proto::OutboxPosition { lsn: lsn.0, index, term: 0 });
        self.set_status(id, invocation, Status::Inboxed);
        if invocation.inboxed_at == 0 {
            invocation.inboxed_at = self.at.0;
        }
        Ok(())
    }

    pub(super) fn leave_inbox(&mut self, invocation: &mut Invocation) {
        if let (Some((service, key)), Some(place)) = (exclusive_object(invocation), invocation.inbox.take()) {
            self.store.delete(keys::inbox(&service, &key, abide_types::Lsn(place.lsn), place.index));
        }
    }

    /// Releases the key, if the invocation holds it, and passes it to the first entry of the inbox.
    pub(super) fn release_key(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        // The run of a workflow has no lock, but an operator's changes of its state have waited for its end.
        if std::mem::take(&mut invocation.mutations_wait)
            && let Some(target) = &invocation.target
        {
            let key = target.key.as_deref().unwrap_or_default();
            let service = keys::service_in(invocation.concurrency_scope.as_deref(), &target.service);
            return self.next_in_inbox(&service, key, None).map(drop);
        }
        let Some((service, key)) = exclusive_object(invocation) else {
            return Ok(());
        };
        let lock = keys::lock(&service, &key);
        let holder = self.store.get(&lock)?.unwrap_or_default();
        let Some(place) = holder.strip_prefix(&id.to_bytes()) else {
            return Ok(());
        };
        let Some((next_id, place)) = self.next_in_inbox(&service, &key, Some(place))? else {
            self.store.delete(lock);
            return Ok(());
        };
        // Store the new holder's position in the inbox, so that the next search begins there. Otherwise that search
        // would step over all entries that were deleted before.
        let mut holder = [&next_id.to_bytes()[..], &place[..]].concat();
        if !self.has(Feature::Terms) {
            holder.truncate(InvocationId::LENGTH);
        }
        self.store.put(lock, holder.into());
        if let Some(mut next) = self.load(&next_id)? {
            next.inbox = None;
            self.start(&next_id, &mut next);
            self.save(&next_id, &mut next)?;
        }
        Ok(())
    }
}

/// The service and key that the invocation locks while it runs.
pub(crate) fn exclusive_object(invocation: &Invocation) -> Option<(String, String)> {
    let target = invocation.target.as_ref()?;
    if HandlerKind::Exclusive != InvocationTarget::from(target).handler_kind {
        return None;
    }
    Some((
        keys::service_in(invocation.concurrency_scope.as_deref(), &target.service).into_owned(),
        target.key.clone().unwrap_or_default(),
    ))
}
