//! Reads the rows of a partition for queries, in pages and outside of the leader's task.
//!
//! A page is read from a short [`RowRange`] of the store on a blocking thread. The leader's task waits only while up to
//! [`CHANGED_ROWS_MAX`] changed rows are copied, which takes some tens of microseconds. It never waits for the disk.
//!
//! The task is asked two things: whether it leads, and what it knows of the invoked invocations or the instances on the
//! page. Start at [`Scans::serve`].
//!
//! [`RowRange`]: abide_partition_store::RowRange

#![allow(clippy::result_large_err, reason = "an error is the answer itself, made once a request")]

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_partition_client::scan::{ScanPage, ScanRequest, ScanRow};
use abide_partition_store::PartitionReader;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status};
use abide_types::error_chain;
use bytes::Bytes;
use prost::Message as _;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::unpacked;
use super::whole::{Shown, WholeRows};
use crate::event::{Event, Invoked, Question};

/// Pages that a node reads at the same time.
const PAGES_AT_ONCE: usize = 4;
/// Requests that wait for a page; more are rejected.
const PAGES_WAITING_MAX: usize = 256;
/// Changed rows that are copied for one page. The partition's task may have to wait for the copy.
const CHANGED_ROWS_MAX: usize = 1024;
/// Rows that are examined for one page.
const EXAMINED_ROWS_MAX: usize = 16 * 1024;
/// The maximum number of rows in a page, even if the request asks for more.
const ROWS_MAX: usize = 4096;
/// The maximum size of a page, even if the request asks for more. The last row may exceed it.
const BYTES_MAX: usize = 4 << 20;
/// The result of a successful invocation is left out of the page if it is larger than this, because no SQL table shows
/// it.
const OUTCOME_BYTES_MAX: usize = 1024;

/// The scans of one node.
pub(crate) struct Scans {
    pages: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

impl Default for Scans {
    fn default() -> Self {
        Self { pages: Arc::new(Semaphore::new(PAGES_AT_ONCE)), waiting: Arc::new(Semaphore::new(PAGES_WAITING_MAX)) }
    }
}

impl Scans {
    /// Answers with a page, or with the reason why there is none.
    pub(crate) fn serve(
        &self,
        events: mpsc::Sender<Event>,
        reader: PartitionReader,
        request: ScanRequest,
        responder: Responder,
    ) {
        let Ok(waiting) = self.waiting.clone().try_acquire_owned() else {
            return responder.answer(Response::Overloaded);
        };
        let pages = self.pages.clone();
        tokio::spawn(async move {
            let response = page(&events, reader, request, &pages).await;
            responder.answer(match response {
                Ok(page) => Response::Scanned(page),
                Err(response) => response,
            });
            drop(waiting);
        });
    }
}

async fn page(
    events: &mpsc::Sender<Event>,
    reader: PartitionReader,
    request: ScanRequest,
    pages: &Arc<Semaphore>,
) -> Result<ScanPage, Response> {
    // An empty question checks that the replica leads. Ask before reading, because a replica that does not lead yet may
    // not have applied all records.
    ask(events, Vec::new(), Event::Attempts).await?;
    let wants_attempts = request.attempts;
    let value_bytes_max = request.value_bytes_max;
    let mut page = read(pages, reader.clone(), request).await?;
    if !wants_attempts {
        return Ok(page);
    }
    add_heartbeats(events, &mut page).await?;
    let (indices, invoked): (Vec<usize>, Vec<Invoked>) =
        page.rows.iter().enumerate().filter_map(|(index, row)| Some((index, invoked(row)?))).unzip();
    if invoked.is_empty() {
        return Ok(page);
    }
    let known = ask(events, invoked, Event::Attempts).await?;
    let mut changed = Vec::new();
    for (index, attempt) in indices.into_iter().zip(known) {
        match attempt {
            Some(_) => page.rows[index].attempt = attempt,
            None => changed.push(index),
        }
    }
    if changed.is_empty() {
        return Ok(page);
    }
    // These invocations were invoked when the page was read, but the leader no longer knows them. Read their new rows.
    read_again(pages, reader, page, changed, value_bytes_max).await
}

/// Adds the time of the last heartbeat, which the leader knows, to each row of a service instance.
async fn add_heartbeats(events: &mpsc::Sender<Event>, page: &mut ScanPage) -> Result<(), Response> {
    let of_instances = |row: &&mut ScanRow| row.key.first() == Some(&(Table::Instance as u8));
    let rows: Vec<_> = page.rows.iter_mut().filter(of_instances).collect();
    if rows.is_empty() {
        return Ok(());
    }
    let names = rows.iter().map(|row| {
        let (service, id) = keys::parse_instance(&row.key).unwrap_or_default();
        (service.to_owned(), id.to_owned())
    });
    let known = ask(events, names.collect(), Event::Heartbeats).await?;
    for (row, heartbeat) in rows.into_iter().zip(known) {
        row.last_heartbeat_at = heartbeat;
    }
    Ok(())
}

/// Asks the leader about each item in `about`, and returns the answers in the same order.
async fn ask<Of, Known>(
    events: &mpsc::Sender<Event>,
    about: Vec<Of>,
    event: impl FnOnce(Question<Of, Known>) -> Event,
) -> Result<Vec<Option<Known>>, Response> {
    let (answer, answered) = oneshot::channel();
    match events.try_send(event(Question { about, answer })) {
        Ok(()) => {}
        Err(mpsc::error::TrySendError::Full(_)) => return Err(Response::Overloaded),
        Err(mpsc::error::TrySendError::Closed(_)) => return Err(Response::NotLeader),
    }
    answered.await.unwrap_or(Err(Response::NotLeader))
}

async fn blocking<T: Send + 'static>(
    pages: &Arc<Semaphore>,
    read: impl FnOnce() -> Result<T, Response> + Send + 'static,
) -> Result<T, Response> {
    // The semaphore is never closed.
    let _permit = pages.clone().acquire_owned().await;
    // A simulation stays on one thread, so that it is deterministic.
    if abide_clock::simulated::is_active() {
        return read();
    }
    let read = tokio::task::spawn_blocking(read).await;
    read.unwrap_or_else(|error| Err(Response::Unreadable(error.to_string())))
}

async fn read(pages: &Arc<Semaphore>, reader: PartitionReader, request: ScanRequest) -> Result<ScanPage, Response> {
    blocking(pages, move || read_page(&reader, &request)).await
}

async fn read_again(
    pages: &Arc<Semaphore>,
    reader: PartitionReader,
    mut page: ScanPage,
    indices: Vec<usize>,
    value_bytes_max: Option<u64>,
) -> Result<ScanPage, Response> {
    blocking(pages, move || {
        let mut gone = Vec::new();
        for index in indices {
            let key = page.rows[index].key.clone();
            let end = keys::prefix_end(&key);
            let request = ScanRequest {
                ranges: vec![key..end],
                rows_max: 1,
                bytes_max: 1,
                value_bytes_max,
                ..ScanRequest::default()
            };
            match read_page(&reader, &request)?.rows.pop() {
                Some(row) => page.rows[index].value = row.value,
                None => gone.push(index),
            }
        }
        for index in gone.into_iter().rev() {
            page.rows.remove(index);
        }
        Ok(page)
    })
    .await
}

fn read_page(reader: &PartitionReader, request: &ScanRequest) -> Result<ScanPage, Response> {
    let rows_max = request.rows_max.clamp(1, ROWS_MAX);
    let bytes_max = request.bytes_max.clamp(1, BYTES_MAX);
    let mut page = ScanPage::default();
    let mut bytes = 0;
    let mut examined = 0;
    let mut failure = None;
    let mut whole = WholeRows::new(reader, request.value_bytes_max);
    for range in &request.ranges {
        let mut next = None;
        let end = unpacked::scan(reader, range, CHANGED_ROWS_MAX, &mut |key, value| {
            if page.rows.len() >= rows_max || bytes >= bytes_max || examined >= EXAMINED_ROWS_MAX {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            examined += 1;
            let selected = select(request, key, value).and_then(|row| match row {
                Some(row) => whole.of(key, row).map_err(|error| error_chain(&error)),
                None => Ok(None),
            });
            match selected {
                Ok(Some(Shown { value, omitted_bytes })) => {
                    bytes += key.len() + value.len();
                    page.rows.push(ScanRow {
                        key: Bytes::copy_from_slice(key),
                        value,
                        omitted_bytes,
                        attempt: None,
                        last_heartbeat_at: None,
                    });
                }
                Ok(None) => {}
                Err(error) => {
                    failure = Some(error);
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        })
        .map_err(|error| unreadable(&error))?;
        let next = next.or(end);
        if let Some(reason) = failure {
            return Err(Response::Unreadable(reason));
        }
        if next.is_some() {
            page.next = next;
            break;
        }
    }
    Ok(page)
}

fn unreadable(error: &dyn std::error::Error) -> Response {
    Response::Unreadable(error_chain(error))
}

/// The value to return for a row, or `None` if the request filters it out.
fn select(request: &ScanRequest, key: &[u8], value: &Bytes) -> Result<Option<Bytes>, String> {
    let table = key.first().copied().unwrap_or_default();
    if table == Table::Invocation as u8 {
        return select_invocation(request, key, value);
    }
    let of_object = [Table::State, Table::Lock, Table::Inbox, Table::Promise];
    if !request.services.is_empty() && of_object.iter().any(|of| *of as u8 == table) {
        let object = keys::parse_object(key).ok_or("the key of a row is damaged")?;
        let (_, service) = keys::scope_and_service(object.service);
        if !request.services.iter().any(|name| name == service) {
            return Ok(None);
        }
    }
    Ok(Some(value.clone()))
}

fn select_invocation(request: &ScanRequest, key: &[u8], value: &Bytes) -> Result<Option<Bytes>, String> {
    let filters = request.scoped || !request.services.is_empty() || !request.statuses.is_empty();
    if !filters && value.len() <= OUTCOME_BYTES_MAX {
        return Ok(Some(value.clone()));
    }
    let mut row = state::Invocation::default();
    let decoded = if value.len() <= OUTCOME_BYTES_MAX { row.merge_brief(value) } else { row.merge(value.clone()) };
    decoded.map_err(|error| {
        let id = keys::parse_invocation(key).map_or_else(String::new, |id| id.to_string());
        format!("the row of invocation {id} is damaged: {error}")
    })?;
    if request.scoped && row.concurrency_scope.is_none() {
        return Ok(None);
    }
    if !request.statuses.is_empty() && !request.statuses.contains(&row.status()) {
        return Ok(None);
    }
    let service = row.target.as_ref().map(|target| &target.service);
    if !request.services.is_empty() && !service.is_some_and(|service| request.services.contains(service)) {
        return Ok(None);
    }
    match row.outcome.as_mut().map(|outcome| &mut outcome.outcome) {
        Some(Some(state::outcome::Outcome::Success(result))) if result.len() > OUTCOME_BYTES_MAX => {
            result.clear();
            Ok(Some(row.encode_to_vec().into()))
        }
        _ => Ok(Some(value.clone())),
    }
}

/// The fields `status` and `deferred` of an invocation alone, which are quicker to decode than the whole row.
#[derive(prost::Message)]
struct Standing {
    #[prost(int32, tag = "2")]
    status: i32,
    #[prost(message, optional, boxed, tag = "42")]
    deferred: Option<Box<state::Deferred>>,
}

fn invoked(row: &ScanRow) -> Option<Invoked> {
    let id = keys::parse_invocation(&row.key)?;
    let Standing { status, deferred } = Standing::decode(&row.value[..]).ok()?;
    (status == Status::Invoked as i32).then_some(Invoked { id, deferred })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_partition_store::{PartitionStores, StoreOptions};
    use abide_types::{InvocationId, Lsn, PartitionId, PartitionKey};

    use super::*;

    #[test]
    fn pages_of_any_size_show_each_packed_entry_as_a_row() {
        let dir = tempfile::tempdir().unwrap();
        let stores = PartitionStores::open(dir.path(), StoreOptions::default()).unwrap();
        let mut store = stores.partition(PartitionId(0)).unwrap();
        let id = InvocationId::new(PartitionKey(1), [2; 16]);
        let entry = |ty: u32| state::JournalEntry { ty, ..Default::default() };
        let packed = vec![entry(1), entry(2), entry(3)];
        let first = state::JournalEntry { packed, ..entry(0) };
        store.put(keys::journal(&id, 0), first.encode_to_vec());
        store.put(keys::journal(&id, 4), entry(4).encode_to_vec());
        store.set_applied(Lsn(1));
        for (indexes, rows_max) in [(0..5, 1), (0..5, 3), (2..5, 9), (1..3, 1), (4..5, 1)] {
            let range = keys::journal(&id, indexes.start)..keys::journal(&id, indexes.end);
            let mut request =
                ScanRequest { ranges: vec![range], rows_max, bytes_max: BYTES_MAX, ..ScanRequest::default() };
            let mut found = Vec::new();
            loop {
                let page = read_page(&store.reader(), &request).unwrap();
                assert!(page.rows.len() <= rows_max);
                found.extend(page.rows.into_iter().map(|row| (row.key, row.value)));
                let Some(next) = page.next else { break };
                request.continue_at(&next);
            }
            let row = |index| (keys::journal(&id, index), entry(index).encode_to_vec().into());
            assert_eq!(found, indexes.map(row).collect::<Vec<_>>());
        }
    }
}
