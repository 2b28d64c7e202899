//! What the parts of the leader share.
//!
//! The loop in [`super`] owns it and passes it to the handlers. A handler that needs few of the fields borrows those.

use std::sync::Arc;

use abide_clock::Instant;
use abide_partition_store::PartitionStore;
use abide_state_machine::{RULES_SINCE, WAITS_SINCE};
use abide_types::{Epoch, InvocationId, PartitionId};

use super::attempts::Attempts;
use super::inbound::Inbound;
use super::instance_changes::InstanceChanges;
use super::keeper::Keeper;
use super::leases::Leases;
use super::outbox::Outbox;
use super::proposals::Proposals;
use super::status_index::StatusIndex;
use super::timers::Timers;
use super::waiters::Waiters;
use crate::context::Context;
use crate::error::PartitionError;

/// The state of one leader in one epoch. Only `store` is durable; the rest is loaded from it when the leader begins.
pub(super) struct LeaderState<'a> {
    pub(super) context: &'a Arc<Context>,
    pub(super) partition: PartitionId,
    pub(super) epoch: Epoch,
    pub(super) store: &'a mut PartitionStore,
    /// The version of the state machine that this leader has announced; 0 before. Commands must not use later features.
    pub(super) version: u32,
    pub(super) proposals: Proposals<'a>,
    pub(super) attempts: Attempts,
    pub(super) timers: Timers,
    pub(super) outbox: Outbox<'a>,
    pub(super) inbound: Inbound,
    pub(super) waiters: Waiters,
    pub(super) index: StatusIndex,
    pub(super) leases: Leases,
    pub(super) instance_changes: InstanceChanges,
    /// Grants starts to the leaders of all partitions, if this one is the keeper.
    pub(super) keeper: Option<Keeper>,
    pub(super) requests: Requests,
}

/// The requests of a leader to the keeper.
#[derive(Debug)]
pub(super) struct Requests {
    /// The number of the last one. Higher than those of former leaders.
    pub(super) last: u64,
    /// The number of the last one that reported all running attempts.
    pub(super) report: u64,
    /// When the next report is due, if there is something to report.
    pub(super) report_at: Option<Instant>,
    /// The epoch of the keeper, according to the metadata.
    pub(super) keeper: Epoch,
    /// The last `GrantStarts.keeper`.
    pub(super) heard: u64,
}

impl<'a> LeaderState<'a> {
    /// The state of a leader that has not applied anything yet.
    pub(super) fn new(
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
            proposals: Proposals::new(&context.options),
            attempts: Attempts::new(abide_clock::now()),
            timers: Timers::default(),
            outbox: Outbox::new(&context.options),
            inbound: Inbound::default(),
            waiters: Waiters::new(context.options.waiters_max),
            index: StatusIndex::new(abide_clock::now()),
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
    pub(super) fn load(&mut self) -> Result<(), PartitionError> {
        self.timers = Timers::load(self.store, self.context.options.timers_in_memory_max)?;
        self.outbox.load(self.store)?;
        self.leases = Leases::load(self.store, abide_clock::now())?;
        self.inbound
            .ask_for_messages(self.context.partitions, self.partition);
        Ok(self.attempts.load(self.store)?)
    }

    /// Whether an invocation waits for its first attempt in its concurrency scope. Commands say so since version
    /// [`WAITS_SINCE`].
    pub(super) fn waits_in_scope(&self, id: &InvocationId) -> bool {
        WAITS_SINCE <= self.version && self.attempts.waits_in_scope(id)
    }

    /// Whether an invocation waits for its first attempt under any rule. Commands say so since version [`RULES_SINCE`].
    pub(super) fn waits_to_start(&self, id: &InvocationId) -> bool {
        match RULES_SINCE <= self.version {
            true => self.attempts.waits_to_start(id),
            false => self.waits_in_scope(id),
        }
    }
}
