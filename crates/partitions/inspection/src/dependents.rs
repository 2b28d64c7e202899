//! Finds the invocations that need deployments. Start at [`Dependents::stored`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;

use abide_partition_client::rows::{described_page_of, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::{PartitionClient, Stored, caller_of};
use abide_schema::{Caller, Deployment, Schema};
use abide_state_machine::STATUSES;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status, message::Kind};
use abide_types::{DeploymentId, InvocationId, InvocationTarget, PartitionId, Timestamp};
use prost::Message as _;

/// The counts of unfinished invocations. They do not depend on a schema, so one count serves all deployments, also
/// after a further registration.
#[derive(Debug, Default)]
pub struct Dependents {
    /// The numbers of invocations that have begun at a deployment, by service.
    started: BTreeMap<DeploymentId, BTreeMap<String, u64>>,
    /// The invocations that are not pinned, by their target without its key, the deployment of their last attempt, and
    /// their caller.
    unpinned: HashMap<(InvocationTarget, Option<DeploymentId>, Caller), Unpinned>,
}

#[derive(Debug)]
struct Unpinned {
    example: InvocationId,
    count: u64,
}

impl Dependents {
    /// Counts the stored invocations of the services that `deployments` have.
    pub async fn stored(client: &PartitionClient, deployments: &[&Deployment]) -> Result<Self, ScanError> {
        let mut found = Self::default();
        let services: BTreeSet<_> = deployments.iter().flat_map(|deployment| deployment.services.keys()).collect();
        if services.is_empty() {
            return Ok(found);
        }
        let services = services.into_iter().cloned().collect();
        let unfinished = STATUSES.into_iter().filter(|status| *status != Status::Completed);
        for_each_invocation(client, services, unfinished.collect(), |stored| {
            if let Some(id) = stored.deployment() {
                *found.started.entry(id).or_default().entry(stored.info.target.service.clone()).or_default() += 1;
            }
            // Until an invocation is pinned, its next attempt can go to another deployment than its last one.
            if stored.info.deployment.is_none() {
                // A scan does not show the version of a partition, so any call of a handler may need a standby.
                let caller = caller_of(&stored.row, false);
                found.add_unpinned(stored.info.id, stored.info.target, stored.attempt.deployment, caller);
            }
        })
        .await?;
        Ok(found)
    }

    /// Adds the calls that were on their way between partitions during [`Self::stored`].
    ///
    /// A call moves from its caller through an outbox to its own row. Reading the rows, the outboxes, and then the rows
    /// again cannot overlook it.
    pub async fn add_calls_in_transit(
        &mut self,
        client: &PartitionClient,
        deployments: &[&Deployment],
    ) -> Result<(), ScanError> {
        self.merge(Self::in_outboxes(client).await?);
        self.merge(Self::stored(client, deployments).await?);
        Ok(())
    }

    /// The number of invocations that have begun at a deployment.
    pub fn started_at(&self, deployment: &Deployment) -> u64 {
        let counts = self.started.get(&deployment.id).into_iter().flatten();
        counts.filter(|(service, _)| deployment.services.contains_key(service.as_str())).map(|(_, count)| count).sum()
    }

    /// The numbers of invocations that will begin at a deployment, by handler. During a ramp, all invocations of a
    /// handler count for one of its two sides.
    pub fn waiting(&self, schema: &Schema) -> impl Iterator<Item = (DeploymentId, &InvocationTarget, u64)> {
        self.unpinned.iter().filter_map(|((target, attempted_at, caller), unpinned)| {
            let deployment = schema.deployment_for(&unpinned.example, target, *caller)?;
            (*attempted_at != Some(deployment)).then_some((deployment, target, unpinned.count))
        })
    }

    async fn in_outboxes(client: &PartitionClient) -> Result<Self, ScanError> {
        let mut found = Self::default();
        let outbox = keys::table_start(Table::Outbox)..keys::table_end(Table::Outbox);
        for partition in (0..client.partition_count()).map(PartitionId) {
            client
                .for_each_row(partition, page_of(vec![outbox.clone()]), |row| {
                    let message = state::Message::decode(row.value).map_err(|error| ScanError::Unreadable {
                        partition,
                        reason: format!("a message in the outbox is damaged: {error}"),
                    })?;
                    if let Some(Kind::Invoke(invoke)) = message.kind
                        && let Some(id) = InvocationId::from_bytes(&invoke.id)
                        && let Some(target) = invoke.target.as_ref().map(InvocationTarget::from)
                    {
                        let standby = invoke.standby.and_then(|standby| DeploymentId::from_bytes(&standby.deployment));
                        found.add_unpinned(id, target, None, standby.map_or(Caller::Unknown, Caller::Standby));
                    }
                    Ok(ControlFlow::Continue(()))
                })
                .await?;
        }
        Ok(found)
    }

    fn add_unpinned(
        &mut self,
        id: InvocationId,
        target: InvocationTarget,
        attempted_at: Option<DeploymentId>,
        caller: Caller,
    ) {
        let handler = InvocationTarget { key: None, ..target };
        self.unpinned.entry((handler, attempted_at, caller)).or_insert(Unpinned { example: id, count: 0 }).count += 1;
    }

    /// Keeps the higher of each two counts, because both can include the same invocations.
    fn merge(&mut self, other: Self) {
        for (id, services) in other.started {
            for (service, count) in services {
                let known = self.started.entry(id).or_default().entry(service).or_default();
                *known = count.max(*known);
            }
        }
        for (group, Unpinned { example, count }) in other.unpinned {
            let known = self.unpinned.entry(group).or_insert(Unpinned { example, count });
            known.count = known.count.max(count);
        }
    }
}

/// Calls `visit` for each invocation of `services` that has one of the `statuses`, in all partitions and at any
/// deployment. This includes completed invocations whose retention has passed, but whose rows are still stored.
pub async fn for_each_invocation(
    client: &PartitionClient,
    services: Vec<String>,
    statuses: Vec<Status>,
    mut visit: impl FnMut(Stored) + Send,
) -> Result<(), ScanError> {
    let table = keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation);
    let request = ScanRequest { services, statuses, ..described_page_of(vec![table]) };
    for partition in (0..client.partition_count()).map(PartitionId) {
        client
            .for_each_row(partition, request.clone(), |row| {
                // The status can change while the page is read.
                let stored = Stored::read(partition, row, Timestamp(0))?;
                if let Some(stored) = stored.filter(|stored| request.statuses.contains(&stored.row.status())) {
                    visit(stored);
                }
                Ok(ControlFlow::Continue(()))
            })
            .await?;
    }
    Ok(())
}
