//! Finds the invocations that need a deployment. Start at [`dependents`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_partition_client::rows::{described_page_of, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_partition_client::{PartitionClient, Stored};
use abide_schema::{Deployment, Schema};
use abide_state_machine::STATUSES;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status, message::Kind};
use abide_types::{InvocationId, InvocationTarget, PartitionId, Timestamp};
use prost::Message as _;

/// The unfinished invocations that need a deployment.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Dependents {
    /// The number of invocations that have begun at the deployment.
    pub started: u64,
    /// The numbers of invocations that will begin at the deployment, by service and handler.
    pub waiting: BTreeMap<(String, String), u64>,
}

/// Counts the unfinished invocations that need a deployment. If no stored invocation needs it, this also counts the
/// calls that are on their way between partitions.
pub async fn dependents(
    client: &PartitionClient,
    schema: &Schema,
    deployment: &Deployment,
) -> Result<Dependents, ScanError> {
    let mut found = stored_dependents(client, schema, deployment).await?;
    if found != Dependents::default() {
        return Ok(found);
    }
    // A call moves from its caller through an outbox to its own row. Reading the rows, the outboxes, and then the rows
    // again cannot overlook it.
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
                    && schema.deployment_for(&id, &target) == Some(deployment.id)
                {
                    found.add_waiting(target);
                }
                Ok(ControlFlow::Continue(()))
            })
            .await?;
    }
    if found.waiting.is_empty() { stored_dependents(client, schema, deployment).await } else { Ok(found) }
}

async fn stored_dependents(
    client: &PartitionClient,
    schema: &Schema,
    deployment: &Deployment,
) -> Result<Dependents, ScanError> {
    let mut found = Dependents::default();
    let unfinished = STATUSES.into_iter().filter(|status| *status != Status::Completed);
    let services = deployment.services.keys().cloned().collect();
    for_each_invocation(client, services, unfinished.collect(), |stored| {
        let info = &stored.info;
        if stored.deployment() == Some(deployment.id) {
            found.started += 1;
        } else if info.deployment.is_none() && schema.deployment_for(&info.id, &info.target) == Some(deployment.id) {
            found.add_waiting(stored.info.target);
        }
    })
    .await?;
    Ok(found)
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

impl Dependents {
    fn add_waiting(&mut self, target: InvocationTarget) {
        *self.waiting.entry((target.service, target.handler)).or_default() += 1;
    }
}
