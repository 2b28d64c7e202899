//! Finds the invocations that need deployments. Start at [`Dependents::counted`] for a list, and at
//! [`Dependents::stored`] for a removal.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;

use abide_partition_client::rows::{described_page_of, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::summary::{PartitionSummary, SummaryFilter};
use abide_partition_client::{PartitionClient, Stored};
use abide_schema::{Caller, Deployment, Schema};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status, message::Kind};
use abide_state_machine::{Destination, STATUSES};
use abide_types::{DeploymentId, InvocationId, InvocationTarget, PartitionId, PartitionKey, Timestamp};
use prost::Message as _;

/// The counts of unfinished invocations. They do not depend on a schema, so one count serves all deployments, also
/// after a further registration.
#[derive(Debug, Default)]
pub struct Dependents {
    /// The numbers of invocations that have begun at a deployment, by service.
    started: BTreeMap<DeploymentId, BTreeMap<String, u64>>,
    /// The invocations that are not pinned, by their target without its key, the deployment of their last attempt, and
    /// their caller.
    unpinned: HashMap<(InvocationTarget, Option<DeploymentId>, Caller), u64>,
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
        for_each_invocation(client, services, unfinished.collect(), |stored| found.add_stored(&stored)).await?;
        Ok(found)
    }

    /// Like [`Self::stored`], but takes the counts of the leaders, and reads only the invocations that run.
    pub async fn counted(client: &PartitionClient, deployments: &[&Deployment]) -> Result<Self, ScanError> {
        let filter = SummaryFilter { lists_invoked: true, counts_resting: true, ..SummaryFilter::default() };
        let partitions = (0..client.partition_count()).map(PartitionId);
        let asked = partitions.map(|partition| client.summarize(partition, filter.clone()));
        let mut found = Self::default();
        let mut running = Vec::new();
        for summary in futures::future::join_all(asked).await {
            let Ok(PartitionSummary { invoked: Some(invoked), resting: Some(resting), .. }) = summary else {
                return Self::stored(client, deployments).await;
            };
            running.extend(invoked);
            for (destination, count) in resting {
                found.add(destination, None, count);
            }
        }
        for (partition, ranges) in client.ranges_of(&running) {
            let rows = client.stored(partition, described_page_of(ranges), Timestamp::default()).await?;
            let unfinished = rows.iter().filter(|stored| stored.row.status() != Status::Completed);
            unfinished.for_each(|stored| found.add_stored(stored));
        }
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
        let any_id = InvocationId::new(PartitionKey(0), [0; 16]);
        self.unpinned.iter().filter_map(move |((target, attempted_at, caller), count)| {
            let deployment = schema.deployment_for(&any_id, target, *caller)?;
            (*attempted_at != Some(deployment)).then_some((deployment, target, *count))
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
                        && let Some(target) = invoke.target.as_ref().map(InvocationTarget::from)
                    {
                        let standby = invoke.standby.and_then(|standby| DeploymentId::from_bytes(&standby.deployment));
                        let handler = InvocationTarget { key: None, ..target };
                        found.add(Destination { handler, pinned: None, standby }, None, 1);
                    }
                    Ok(ControlFlow::Continue(()))
                })
                .await?;
        }
        Ok(found)
    }

    fn add_stored(&mut self, stored: &Stored) {
        self.add(Destination::of(&stored.row), stored.attempt.deployment, 1);
    }

    /// Adds invocations whose last attempts went to `attempted_at`.
    fn add(&mut self, destination: Destination, attempted_at: Option<DeploymentId>, count: u64) {
        let Destination { handler, pinned, standby } = destination;
        if let Some(id) = pinned.or(attempted_at) {
            *self.started.entry(id).or_default().entry(handler.service.clone()).or_default() += count;
        }
        // Until an invocation is pinned, its next attempt can go to another deployment than its last one.
        if pinned.is_none() {
            let caller = standby.map_or(Caller::Released, Caller::Standby);
            *self.unpinned.entry((handler, attempted_at, caller)).or_default() += count;
        }
    }

    /// Keeps the higher of each two counts, because both can include the same invocations.
    fn merge(&mut self, other: Self) {
        for (id, services) in other.started {
            for (service, count) in services {
                let known = self.started.entry(id).or_default().entry(service).or_default();
                *known = count.max(*known);
            }
        }
        for (group, count) in other.unpinned {
            let known = self.unpinned.entry(group).or_default();
            *known = count.max(*known);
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
