//! What each part of the leader borrows: the store of the partition, its queue of commands, and the deadlines.

use std::sync::Arc;

use abide_partition_store::PartitionStore;
use abide_state_machine::proto::{AnnounceLeader, Deferred, KeeperLeases, command::Kind};
use abide_types::{CodeVersion, DeploymentId, Epoch, InvocationId, PartitionId, ServiceKeys};

use super::deadlines::Deadlines;
use super::proposals::{Callback, Proposals};
use super::rows::read_invocation;
use crate::node::context::Context;
use crate::secret_key::new_secret_key;

/// A partition that this node leads for one epoch.
pub(crate) struct Partition<'a> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) id: PartitionId,
    pub(crate) epoch: Epoch,
    pub(crate) store: &'a mut PartitionStore,
    /// The version of the state machine that this leader has announced, or 0 before its first announcement. Commands
    /// must not use features of later versions.
    pub(crate) version: u32,
    /// The set of partition keys for plain services that this leader has announced.
    pub(crate) service_keys: ServiceKeys,
    pub(crate) deadlines: Deadlines,
    pub(crate) proposals: Proposals<'a>,
}

impl<'a> Partition<'a> {
    pub(crate) fn new(context: &'a Arc<Context>, epoch: Epoch, store: &'a mut PartitionStore) -> Self {
        Self {
            context,
            id: store.partition(),
            epoch,
            store,
            version: 0,
            service_keys: ServiceKeys::Few,
            deadlines: Deadlines::new(abide_clock::now()),
            proposals: Proposals::new(&context.options),
        }
    }

    /// Proposes the announcement of this leader and its version. The keeper repeats the announcement to store new
    /// lengths of its leases in the log.
    pub(crate) fn announce(&mut self, keeper_leases: Option<KeeperLeases>) {
        let announcement = AnnounceLeader {
            epoch: self.epoch.0,
            node: self.context.node.node.0,
            generation: self.context.node.generation.0,
            state_machine_version: self.version,
            keeper_leases,
            has_many_service_keys: self.service_keys == ServiceKeys::Many,
            secret_key: new_secret_key(),
        };
        self.proposals.propose(Kind::AnnounceLeader(announcement), Callback::None);
    }

    /// The code version of an invocation of `service` that begins now at `deployment`.
    pub(crate) fn registered_version(&self, deployment: DeploymentId, service: &str) -> Option<CodeVersion> {
        self.context.schema.borrow().code_version_at(deployment, service)
    }

    /// Returns how many more timers may fire now. Firings that are proposed but not yet applied count toward the limit.
    pub(crate) fn timers_allowed(&self) -> usize {
        let firing = self.proposals.commands().filter(|command| matches!(command, Kind::FireTimer(_)));
        self.context.options.timers_fired_max.saturating_sub(firing.count())
    }

    /// Returns the position of an invocation in the backlog, or `None` if it is not there. An unreadable row also gives
    /// `None`; the damage stops the partition when a command uses the row.
    pub(crate) fn deferred(&self, id: &InvocationId) -> Option<Box<Deferred>> {
        read_invocation(self.store, id).ok()??.deferred
    }
}
