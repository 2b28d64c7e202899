//! Remembers what waits for the result of an invocation, and answers it. Start at [`Transaction::attach`].
//!
//! A *sink* is the stored address of one waiter: a call or an attachment of another handler, a schedule, or a stream
//! that the invocation owns. Clients have no sinks, because they ask the next leader again after a failover.

use std::ops::ControlFlow;

use abide_service_protocol::NotificationId;
use abide_types::{Feature, InvocationId};
use bytes::Bytes;
use prost::Message as _;

use crate::apply::Transaction;
use crate::journal::notification_index::has_arrived;
use crate::keys::{self, Table};
use crate::lineage::Lineage;
use crate::proto::{self, Invocation, Status};
use crate::store::{StoreError, decode_row};
use crate::values::outcomes::{HasOutcome as _, StoredOutcome};

/// The most waiters that are stored in the row of an invocation. Most invocations have only one, the caller.
const SINKS_MAX: usize = 16;

impl Transaction<'_> {
    /// Returns the address at which `invocation` receives the result for `completion_id`.
    pub(crate) fn sink(
        &self,
        id: &InvocationId,
        invocation: &Invocation,
        completion_id: u32,
        kind: proto::SinkKind,
    ) -> proto::Sink {
        let sink = proto::Sink {
            invocation: Bytes::from(id),
            completion_id,
            kind: kind as i32,
            incarnation: invocation.incarnation,
            ..Default::default()
        };
        if !self.has(Feature::TracedWaiters) {
            return sink;
        }
        proto::Sink { lsn: self.lsn.0, announced_at: self.term.announced_at.0, ..sink }
    }

    /// Whether a recovery has discarded the record that created `sink`.
    ///
    /// The handler then runs the step again, and can make another call under the same completion id. For example, it has
    /// lost a call of `reserve`, and now calls `refund`. The result of `reserve` must not complete that call.
    pub(crate) fn is_lost(&self, sink: &proto::Sink) -> Result<bool, StoreError> {
        if !self.has(Feature::TracedWaiters) {
            return Ok(false);
        }
        if sink.announced_at == self.term.announced_at.0 {
            return Ok(false);
        }
        Ok(Lineage::read(self.store)?.has_lost(sink))
    }

    /// Whether the handler behind `sink` has a result for it already. It reads the journal.
    pub(crate) fn is_answered(&mut self, sink: &proto::Sink) -> Result<bool, StoreError> {
        let is_handler = !matches!(sink.kind(), proto::SinkKind::Schedule | proto::SinkKind::Stream);
        let Some(id) = InvocationId::from_bytes(&sink.invocation).filter(|_| is_handler) else {
            return Ok(false);
        };
        match self.load(&id)? {
            Some(invocation) if invocation.status() != Status::Completed => {
                has_arrived(self.store, &id, &invocation, &NotificationId::Completion(sink.completion_id))
            }
            _ => Ok(false),
        }
    }

    /// Sends the outcome to the partition of the waiting invocation.
    pub(crate) fn respond(&mut self, sink: proto::Sink, outcome: Option<StoredOutcome>) -> Result<(), StoreError> {
        self.respond_with(sink, outcome, false)
    }

    pub(super) fn respond_with(
        &mut self,
        sink: proto::Sink,
        outcome: Option<StoredOutcome>,
        is_interrupted: bool,
    ) -> Result<(), StoreError> {
        let Some(waiting) = InvocationId::from_bytes(&sink.invocation) else {
            return Ok(());
        };
        let is_for_schedule = sink.kind() == proto::SinkKind::Schedule;
        // A stream only needs to know that its owner has ended.
        let outcome = outcome.filter(|_| sink.kind() != proto::SinkKind::Stream);
        let mut response = proto::Response { sink: Some(sink), is_interrupted, ..Default::default() };
        match outcome {
            // A schedule only records whether its run succeeded.
            Some(outcome) if is_for_schedule => {
                response.outcome = Some(outcome.inline.without_value());
            }
            Some(outcome) => response.put_outcome(outcome),
            None => {}
        }
        if !self.has(Feature::BoundedRecords) {
            response.read_outcome(self.store)?;
        }
        self.send_response(&waiting, response)
    }

    /// Attaches another invocation to the result of this one.
    pub(crate) fn attach(&mut self, attach: proto::Attach) -> Result<(), StoreError> {
        let (Some(id), Some(sink)) = (InvocationId::from_bytes(&attach.id), attach.sink) else {
            return Ok(());
        };
        match self.load_retained(&id)? {
            None => self.respond(sink, Some(proto::Outcome::failed(404, "not found").into())),
            Some(mut invocation) if invocation.status() == Status::Completed => {
                let outcome = self.retained_outcome(&id, &mut invocation)?;
                self.respond(sink, outcome)
            }
            Some(_) if sink.kind() == proto::SinkKind::Output => self.respond(sink, None),
            Some(mut invocation) => {
                self.add_sink(&id, &mut invocation, sink);
                self.save(&id, &mut invocation)?;
                Ok(())
            }
        }
    }

    /// Adds a waiter for the result. The first [`SINKS_MAX`] waiters are in the row of the invocation. Later ones get
    /// their own rows, so that adding one does not rewrite all others.
    pub(crate) fn add_sink(&mut self, id: &InvocationId, invocation: &mut Invocation, sink: proto::Sink) {
        if !self.has(Feature::Terms) {
            return invocation.sinks.push(sink);
        }
        if invocation.sinks.len() < SINKS_MAX {
            return invocation.sinks.push(sink);
        }
        invocation.has_more_sinks = true;
        let (lsn, index) = self.unique();
        self.store.put(keys::sink(id, lsn, index), sink.encode_to_vec().into());
    }

    pub(super) fn take_sinks(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
    ) -> Result<Vec<proto::Sink>, StoreError> {
        let mut sinks = std::mem::take(&mut invocation.sinks);
        if std::mem::take(&mut invocation.has_more_sinks) {
            sinks.extend(self.take_sink_rows(id, &keys::rows_of(Table::Sink, id))?);
        }
        Ok(sinks)
    }

    /// Deletes the rows with this prefix, and returns the sinks that they contain. `id` is only used in errors.
    pub(crate) fn take_sink_rows(&mut self, id: &InvocationId, prefix: &Bytes) -> Result<Vec<proto::Sink>, StoreError> {
        let mut rows = Vec::new();
        self.store.scan(prefix, &keys::prefix_end(prefix), &mut |key, value| {
            rows.push((Bytes::copy_from_slice(key), value.clone()));
            ControlFlow::Continue(())
        })?;
        let mut sinks = Vec::with_capacity(rows.len());
        for (key, value) in rows {
            sinks.push(decode_row("decode a waiter", id, value)?);
            self.store.delete(key);
        }
        Ok(sinks)
    }

    /// The result of a completed invocation.
    pub(super) fn retained_outcome(
        &mut self,
        id: &InvocationId,
        invocation: &mut Invocation,
    ) -> Result<Option<StoredOutcome>, StoreError> {
        self.outcome_for_waiter(invocation, |this, row| this.save_unmodified(id, row))
    }
}
