//! The backlog: invoked invocations that wait on disk, because the leader has no room for them.
//!
//! The backlog consists of lanes, which are queues of invocations that wait for the same thing. The leader reads the
//! head of a lane and starts attempts without proposing a command. An invocation leaves its lane with the first effect
//! of an attempt. Start at [`Transaction::defer`].

use std::ops::ControlFlow;

use abide_types::{Feature, InvocationId, Lsn};
use bytes::Bytes;
use prost::Message as _;

use crate::action::Action;
use crate::apply::Transaction;
use crate::invocations::lane::LaneId;
use crate::keys::{self, Table};
use crate::proto::{self, Invocation, Lane, StoredLane};
use crate::store::{Store, StoreError};

/// Reads all lanes that are not empty.
///
/// # Errors
/// A row cannot be read.
pub fn read_lanes(store: &dyn Store) -> Result<Vec<StoredLane>, StoreError> {
    let mut lanes = Vec::new();
    let from = keys::table_start(Table::Lane);
    let to = keys::table_end(Table::Lane);
    store.scan(&from, &to, &mut |key, value| {
        lanes.push(decode_lane(key, value.clone()));
        ControlFlow::Continue(())
    })?;
    lanes.into_iter().collect()
}

impl Transaction<'_> {
    /// Appends an invocation to a lane.
    pub(crate) fn defer(&mut self, defer: proto::Defer) -> Result<(), StoreError> {
        let found = self.invoked(&defer.id, defer.incarnation, defer.start)?;
        let (Some((id, mut invocation)), Some(lane)) = (found, defer.lane) else {
            return Ok(());
        };
        self.unlist(&id, &mut invocation)?;
        let (order, index) = if lane.retries { (defer.due, 0) } else { (self.incarnation(), self.unique().1) };
        let deferred = proto::Deferred {
            lane: Bytes::copy_from_slice(&lane.id().0.to_be_bytes()),
            order,
            index,
            at: self.at.0,
            attempts: defer.attempts,
            unreached_until: (defer.is_unreached && self.has(Feature::UnreachedCalls)).then_some(self.lsn.0),
        };
        let former = self.load_lane(deferred.lane_id())?;
        let stored =
            StoredLane { lane: Some(lane), length: former.length + 1, deferred_at: former.deferred_at.max(self.at.0) };
        self.save_lane(deferred.lane_id(), &stored);
        let key = keys::backlog(&id, &deferred);
        self.store.put(key.clone(), Bytes::new());
        invocation.deferred = Some(Box::new(deferred));
        invocation.retry = None;
        self.save_unmodified(&id, &invocation)?;
        let lane = Box::new(stored);
        self.actions.push(Action::Deferred { id, key, lane });
        Ok(())
    }

    /// Removes an invoked invocation from the backlog or from the invoked table. Returns its lane, if it had one.
    pub(crate) fn unlist(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
    ) -> Result<Option<Lane>, StoreError> {
        let Some(deferred) = invocation.deferred.take() else {
            self.store.delete(keys::invoked(id));
            return Ok(None);
        };
        let lane = deferred.lane_id();
        self.store.delete(keys::backlog(id, &deferred));
        let mut stored = self.load_lane(lane)?;
        stored.length = stored.length.saturating_sub(1);
        self.save_lane(lane, &stored);
        self.actions.push(Action::Undeferred { id: *id, lane });
        Ok(stored.lane)
    }

    /// Moves an invocation from the backlog to the invoked table, and returns its former lane. Returns `None` and
    /// changes nothing if it is not in the backlog.
    pub(crate) fn undefer(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
    ) -> Result<Option<Lane>, StoreError> {
        let Some(deferred) = &mut invocation.deferred else {
            return Ok(None);
        };
        if !self.has(Feature::StoredRetries) {
            deferred.attempts = None;
        }
        if deferred.attempts.is_some() {
            invocation.retry =
                Some(Box::new(proto::Retry { attempts: deferred.attempts.take(), ..Default::default() }));
        }
        self.store.put(keys::invoked(id), Bytes::new());
        self.unlist(id, invocation)
    }

    /// Like [`Self::undefer`], but also asks the leader for an attempt, because the leader may not have the invocation
    /// in memory.
    pub(crate) fn recall(&mut self, id: &InvocationId, invocation: &mut Invocation) -> Result<(), StoreError> {
        let unreached_until = invocation.deferred.as_ref().and_then(|deferred| deferred.unreached_until);
        if let Some(lane) = self.undefer(id, invocation)? {
            self.ask_for_attempt(id, invocation, lane.subjects, unreached_until.map(Lsn));
        }
        Ok(())
    }

    /// Whether an invocation waits in the backlog for its next attempt after a failure.
    pub(crate) fn is_deferred_retry(&self, invocation: &Invocation) -> Result<bool, StoreError> {
        let Some(deferred) = &invocation.deferred else {
            return Ok(false);
        };
        let stored = self.load_lane(deferred.lane_id())?;
        Ok(stored.lane.is_some_and(|lane| lane.retries))
    }

    fn load_lane(&self, lane: LaneId) -> Result<StoredLane, StoreError> {
        let key = keys::lane(Table::Lane, lane);
        decode_lane(&key, self.store.get(&key)?.unwrap_or_default())
    }

    fn save_lane(&mut self, lane: LaneId, stored: &StoredLane) {
        let key = keys::lane(Table::Lane, lane);
        match stored.length {
            0 => self.store.delete(key),
            _ => self.store.put(key, stored.encode_to_vec().into()),
        }
    }
}

fn decode_lane(key: &[u8], value: Bytes) -> Result<StoredLane, StoreError> {
    StoredLane::decode(value).map_err(|source| StoreError {
        what: "decode a lane of the backlog",
        place: format!("{key:x?}"),
        source: Some(Box::new(source)),
    })
}
