//! Finds the invocations that a recovery has left without a way to finish. Start at [`page`].
//!
//! Recovered metadata can lack the latest deployments. An invocation that is pinned to one of them is *stranded*:
//! registering the code again creates a deployment with another ID.
//!
//! A recovery takes some partitions back in time, and not others. A partition can thus forget a call or a result whose
//! message it had acknowledged, and the sender never repeats that message.
//!
//! An open call is always in one of three places, through which it moves in this order: the caller's outbox, the
//! waiters of the callee, and the callee's outbox. The check reads them in the same order, and then the caller again. A
//! call that is in none of them, and is still open, is lost.

use std::ops::ControlFlow;
use std::time::Duration;

use abide_partition_client::PartitionClient;
use abide_partition_client::rows::{only_key, page_of};
use abide_partition_client::scan::{ScanError, ScanRequest};
use abide_schema::Schema;
use abide_state_machine::OutboxPosition;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::lineage::Lineage;
use abide_state_machine::proto::{Invocation, Sink, Status};
use abide_types::{DeploymentId, InvocationId, PartitionId};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;

use crate::inspect::{Detail, Inspected, inspect};

/// The number of invocations that a page checks, and how many of them at a time.
const PAGE_INVOCATIONS: usize = 256;
const CONCURRENT_CHECKS: usize = 16;
/// The pause before a call whose message is on its way is checked again.
const CHECK_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A call whose result can never arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostCall {
    /// The invocation that would wait for ever.
    pub caller: InvocationId,
    /// Its service, key and handler.
    pub target: String,
    /// The invocation that is gone, or whose result is.
    pub callee: InvocationId,
}

/// An unfinished invocation whose deployment is not registered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stranded {
    /// The invocation.
    pub id: InvocationId,
    /// Its service, key and handler.
    pub target: String,
    /// The deployment to which it is pinned.
    pub deployment: DeploymentId,
}

/// What the check of some invocations has found.
#[derive(Debug, Default)]
pub struct Page {
    /// One lost call of each caller that has any.
    pub calls: Vec<LostCall>,
    /// The invocations whose deployment is not registered.
    pub stranded: Vec<Stranded>,
    /// The key of the next page.
    pub next: Option<Bytes>,
}

/// What is known of an open call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prospect {
    /// Its result has arrived, or the callee will send it.
    Answered,
    /// An outbox has a message that names the caller. It may be about this call.
    InTransit,
    Lost,
}

/// Checks some invocations of `partition`, from the key `from` on. Waits while a message of a caller is on its way.
pub async fn page(
    client: &PartitionClient,
    schema: &Schema,
    partition: PartitionId,
    from: &Bytes,
) -> Result<Page, ScanError> {
    let mut request = ScanRequest {
        statuses: vec![Status::Invoked, Status::Suspended, Status::Paused],
        value_bytes_max: Some(0),
        rows_max: PAGE_INVOCATIONS,
        ..page_of(vec![keys::table_start(Table::Invocation)..keys::table_end(Table::Invocation)])
    };
    request.continue_at(from);
    let scanned = client.scan(partition, request).await?;
    let ids: Vec<InvocationId> = scanned.rows.iter().filter_map(|row| keys::parse_invocation(&row.key)).collect();
    let mut checks = stream::iter(ids).map(|id| check(client, schema, id)).buffered(CONCURRENT_CHECKS);
    let mut page = Page { next: scanned.next, ..Page::default() };
    while let Some((call, stranded)) = checks.try_next().await? {
        page.calls.extend(call);
        page.stranded.extend(stranded);
    }
    Ok(page)
}

async fn check(
    client: &PartitionClient,
    schema: &Schema,
    id: InvocationId,
) -> Result<(Option<LostCall>, Option<Stranded>), ScanError> {
    let Some(inspected) = inspect(client, id, Detail::Waits).await? else {
        return Ok((None, None));
    };
    let info = &inspected.stored.info;
    let unknown = info.deployment.filter(|deployment| schema.deployment(*deployment).is_none());
    let stranded = unknown.map(|deployment| Stranded { id, target: info.target.to_string(), deployment });
    Ok((first_lost_call(client, &inspected).await?, stranded))
}

async fn first_lost_call(client: &PartitionClient, inspected: &Inspected) -> Result<Option<LostCall>, ScanError> {
    let caller = inspected.stored.info.id;
    for (_, callee) in inspected.open_calls() {
        loop {
            match prospect(client, inspected, callee).await? {
                Prospect::Answered => break,
                Prospect::InTransit => abide_clock::sleep(CHECK_AGAIN_AFTER).await,
                Prospect::Lost => {
                    return Ok(Some(LostCall { caller, target: inspected.stored.info.target.to_string(), callee }));
                }
            }
        }
    }
    Ok(None)
}

/// Follows the open calls of `caller` to `callee`.
pub(crate) async fn prospect(
    client: &PartitionClient,
    caller: &Inspected,
    callee: InvocationId,
) -> Result<Prospect, ScanError> {
    let id = caller.stored.info.id;
    let here = client.partition_of(&id);
    let there = client.partition_of(&callee);
    // This is the usual case, which needs no outbox.
    if has_waiter(client, callee, id).await? {
        return Ok(Prospect::Answered);
    }
    let is_sending = names_in_outbox(client, here, there, id).await?;
    if has_waiter(client, callee, id).await? {
        return Ok(Prospect::Answered);
    }
    let is_answering = names_in_outbox(client, there, here, id).await?;
    let open_now = inspect(client, id, Detail::Waits).await?.map(|now| now.open_calls()).unwrap_or_default();
    if !caller.open_calls().iter().any(|call| call.1 == callee && open_now.contains(call)) {
        return Ok(Prospect::Answered);
    }
    Ok(if is_sending || is_answering { Prospect::InTransit } else { Prospect::Lost })
}

/// Whether `callee` exists, and will send a result that `caller` accepts.
async fn has_waiter(client: &PartitionClient, callee: InvocationId, caller: InvocationId) -> Result<bool, ScanError> {
    let mut sinks = waiters(client, callee).await?;
    sinks.retain(|sink| sink.invocation[..] == caller.to_bytes());
    // The waiters of earlier versions name no record, and the nodes of some of those have no lineage.
    if sinks.iter().all(|sink| sink.lsn == 0) {
        return Ok(!sinks.is_empty());
    }
    let request = page_of(vec![only_key(keys::table_start(Table::Lineage))]);
    let row = client.scan(client.partition_of(&caller), request).await?.rows.pop();
    let lineage = row.map(|row| Lineage::from(row.value)).unwrap_or_default();
    Ok(sinks.iter().any(|sink| !lineage.has_lost(sink)))
}

/// All that wait for the result of `callee`. Empty if it does not exist.
async fn waiters(client: &PartitionClient, callee: InvocationId) -> Result<Vec<Sink>, ScanError> {
    let partition = client.partition_of(&callee);
    let unreadable = |error: prost::DecodeError| ScanError::Unreadable { partition, reason: error.to_string() };
    let request = ScanRequest { value_bytes_max: Some(0), ..page_of(vec![only_key(keys::invocation(&callee))]) };
    let Some(row) = client.scan(partition, request).await?.rows.pop() else {
        return Ok(Vec::new());
    };
    let row = Invocation::decode(row.value).map_err(unreadable)?;
    let mut sinks = row.sinks;
    if row.has_more_sinks {
        let further = keys::rows_of(Table::Sink, &callee);
        let end = keys::prefix_end(&further);
        client
            .for_each_row(partition, page_of(vec![further..end]), |row| {
                sinks.push(Sink::decode(row.value).map_err(unreadable)?);
                Ok(ControlFlow::Continue(()))
            })
            .await?;
    }
    Ok(sinks)
}

/// Whether a message from one partition to another contains the bytes of `id`. Calls, attachments and responses all
/// have the id of the caller.
async fn names_in_outbox(
    client: &PartitionClient,
    from: PartitionId,
    to: PartitionId,
    id: InvocationId,
) -> Result<bool, ScanError> {
    let messages = keys::outbox(to, OutboxPosition::default())..keys::outbox_end(to);
    let id = id.to_bytes();
    let mut is_found = false;
    client
        .for_each_row(from, page_of(vec![messages]), |row| {
            is_found = row.value.windows(id.len()).any(|bytes| bytes == id);
            Ok(if is_found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
        .await?;
    Ok(is_found)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_fake_partitions::FakePartitions;
    use abide_types::{Lsn, PartitionKey};

    use super::*;

    #[tokio::test]
    async fn the_waiter_of_a_lost_record_answers_no_call() {
        let partitions = FakePartitions::new(2);
        let client = partitions.client();
        let caller = InvocationId::new(PartitionKey(0), [1; 16]);
        let callee = InvocationId::new(PartitionKey(u64::MAX), [2; 16]);
        // Leaders have announced themselves in the records 10 and 50, at the times 1000 and 2000.
        let lineage = [10_u64, 1000, 50, 2000].map(u64::to_be_bytes).concat();
        partitions.insert_row(client.partition_of(&caller), keys::table_start(Table::Lineage), lineage.into());
        let there = client.partition_of(&callee);
        let sink = |announced_at| Sink { invocation: Bytes::from(caller), lsn: 50, announced_at, ..Sink::default() };

        let row = Invocation { sinks: vec![sink(1000)], has_more_sinks: true, ..Invocation::default() };
        partitions.insert_row(there, keys::invocation(&callee), row.encode_to_vec().into());
        assert!(!has_waiter(&client, callee, caller).await.unwrap());

        partitions.insert_row(there, keys::sink(&callee, Lsn(7), 0), sink(2000).encode_to_vec().into());
        assert!(has_waiter(&client, callee, caller).await.unwrap());
    }
}
