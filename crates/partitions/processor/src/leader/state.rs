//! What the parts of the leader share.
//!
//! The loop in `event_loop` owns it and passes it to the handlers. A handler that needs few of the fields borrows those.

use std::sync::Arc;

use abide_clock::Instant;
use abide_log::BoxFuture;
use abide_partition_client::Responder;
use abide_partition_store::PartitionStore;
use abide_scheduler::keeper::{Keeper, LeaseControl};
use abide_state_machine::proto::{Deferred, command::Kind};
use abide_types::{Epoch, Feature, InvocationId, PartitionId};
use tokio::sync::OwnedSemaphorePermit;

use super::attempts::invoked::{Attempts, Waits};
use super::clients::status_index::StatusIndex;
use super::clients::waiters::Waiters;
use super::deadlines::{Deadline, Deadlines};
use super::maintenance::expiring::Expiring;
use super::maintenance::storage::Storage;
use super::messages::inbound::Inbound;
use super::messages::outbox::Outbox;
use super::proposals::Proposals;
use super::registry::instance_changes::InstanceChanges;
use super::registry::leases::Leases;
use super::rows::read_invocation;
use super::time::timers::Timers;
use crate::context::Context;
use crate::error::PartitionError;

/// Waits for a slot of the invoker.
pub(crate) type SlotFuture = BoxFuture<'static, Option<OwnedSemaphorePermit>>;

/// The state of one leader in one epoch. Only `store` is durable; the rest is loaded from it when the leader begins.
pub(crate) struct LeaderState<'a> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) partition: PartitionId,
    pub(crate) epoch: Epoch,
    pub(crate) store: &'a mut PartitionStore,
    /// The version of the state machine that this leader has announced; 0 before. Commands must not use later features.
    pub(crate) version: u32,
    pub(crate) deadlines: Deadlines,
    pub(crate) proposals: Proposals<'a>,
    pub(crate) attempts: Attempts,
    /// Set while attempts wait for a slot of the invoker.
    pub(crate) slot: Option<SlotFuture>,
    /// The slot that they have received, until they start in the same pass.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    pub(crate) timers: Timers,
    pub(crate) outbox: Outbox<'a>,
    pub(crate) inbound: Inbound,
    pub(crate) waiters: Waiters,
    pub(crate) index: StatusIndex,
    pub(crate) expiring: Expiring,
    pub(crate) leases: Leases,
    pub(crate) instance_changes: InstanceChanges,
    /// Grants starts to the leaders of all partitions, if this one is the keeper.
    pub(crate) keeper: Option<(Keeper, LeaseControl)>,
    pub(crate) requests: Requests,
}

/// The requests of a leader to the keeper.
#[derive(Debug)]
pub(crate) struct Requests {
    /// The number of the last one. Higher than those of former leaders.
    pub(crate) last: u64,
    /// The number of the last one that reported all running attempts.
    pub(crate) report: u64,
    /// When the next report is due, if there is something to report.
    pub(crate) report_at: Option<Instant>,
    /// The epoch of the keeper, according to the metadata.
    pub(crate) keeper: Epoch,
    /// The last `GrantStarts.keeper`.
    pub(crate) heard: u64,
}

impl<'a> LeaderState<'a> {
    /// The state of a leader that has not applied anything yet.
    pub(crate) fn new(
        context: &'a Arc<Context>,
        epoch: Epoch,
        store: &'a mut PartitionStore,
    ) -> Self {
        Self {
            context,
            partition: store.partition(),
            epoch,
            store,
            version: 0,
            deadlines: Deadlines::new(abide_clock::now()),
            proposals: Proposals::new(&context.options),
            attempts: Attempts::new(
                &context.options,
                context.partitions,
                &context.load,
                abide_clock::now(),
            ),
            slot: None,
            permit: None,
            timers: Timers::default(),
            outbox: Outbox::new(&context.options),
            inbound: Inbound::default(),
            waiters: Waiters::new(context.options.waiters_max),
            index: StatusIndex::new(abide_clock::now()),
            expiring: Expiring::default(),
            leases: Leases::default(),
            instance_changes: InstanceChanges::new(epoch),
            keeper: None,
            requests: Requests {
                last: epoch.0 << 32,
                report: 0,
                report_at: Some(abide_clock::now()),
                keeper: Epoch(0),
                heard: 0,
            },
        }
    }

    /// Loads what the former leader left: timers, messages, instances, and the invocations that it was running.
    pub(crate) fn load(&mut self) -> Result<(), PartitionError> {
        self.timers = Timers::load(self.store, self.context.options.timers_in_memory_max)?;
        self.outbox.load(self.store)?;
        self.leases = Leases::load(self.store, abide_clock::now())?;
        self.inbound
            .ask_for_messages(self.context.partitions, self.partition);
        Ok(self.attempts.load(self.store, self.context.now())?)
    }

    pub(crate) fn storage(&mut self) -> Storage<'_, 'a> {
        Storage {
            context: self.context,
            partition: self.partition,
            epoch: self.epoch,
            store: self.store,
            proposals: &mut self.proposals,
        }
    }

    /// The number of timers that may fire now.
    pub(crate) fn timers_allowed(&self) -> usize {
        let firing = (self.proposals.commands()).filter(|it| matches!(it, Kind::FireTimer(_)));
        (self.context.options.timers_fired_max).saturating_sub(firing.count())
    }

    /// Answers a client when an invocation ends, or when it has waited long enough.
    pub(crate) fn wait_for_result(&mut self, id: InvocationId, responder: Responder) {
        self.waiters.wait(id, responder);
        self.deadlines.touch(Deadline::Waiters);
    }

    /// A client has begun or stopped to wait for an invocation that it has not just created.
    pub(crate) fn note_awaited(&mut self, id: InvocationId) {
        self.attempts.note_awaited(id);
        self.deadlines.touch(Deadline::Attempts);
    }

    /// Whether an invocation waits for its first attempt in its concurrency scope. Commands say so since
    /// `Feature::Waits`.
    pub(crate) fn waits_in_scope(&self, id: &InvocationId) -> bool {
        Feature::Waits.is_in(self.version) && self.waits(id) == Some(Waits::InScope)
    }

    /// Whether an invocation waits for its first attempt under any rule. Commands say so since `Feature::Rules`.
    pub(crate) fn waits_to_start(&self, id: &InvocationId) -> bool {
        match Feature::Rules.is_in(self.version) {
            true => self.waits(id).is_some(),
            false => self.waits_in_scope(id),
        }
    }

    fn waits(&self, id: &InvocationId) -> Option<Waits> {
        self.attempts.waits(id, self.deferred(id).as_deref())
    }

    /// The place of an invocation in the backlog. A damaged row has none: it stops the partition when a command uses it.
    pub(crate) fn deferred(&self, id: &InvocationId) -> Option<Box<Deferred>> {
        read_invocation(self.store, id).ok()??.deferred
    }
}
