//! Reads the rows of a partition for queries, in pages and outside of the leader's task.
//!
//! A page is read from a short [`RowRange`] of the store on a blocking thread. The leader's task waits only while up to
//! [`CHANGED_ROWS_MAX`](super::unpacked::CHANGED_ROWS_MAX) changed rows are copied, which takes some tens of
//! microseconds. It never waits for the disk.
//!
//! The task is asked two things: whether it leads, and what it knows of the invoked invocations or the instances on the
//! page. Start at [`Scans::serve`].
//!
//! [`RowRange`]: abide_partition_store::RowRange

#![allow(clippy::result_large_err, reason = "an error is the answer itself, made once a request")]

use std::sync::Arc;

use abide_partition_client::Responder;
use abide_partition_client::protocol::Response;
use abide_partition_client::scan::{ScanPage, ScanRequest, ScanRow};
use abide_partition_store::PartitionReader;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Status};
use abide_state_machine::status_in;
use prost::Message as _;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::page::read_page;
use crate::event::{Event, Invoked, Question};

/// Pages that a node reads at the same time.
const PAGES_AT_ONCE: usize = 4;
/// Requests that wait for a page; more are rejected.
const PAGES_WAITING_MAX: usize = 256;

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
            Some(attempt) => page.rows[index].attempt = Some(Box::new(attempt)),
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

/// The field `deferred` of an invocation alone, which is quicker to decode than the whole row.
#[derive(prost::Message)]
struct Deferral {
    #[prost(message, optional, boxed, tag = "42")]
    deferred: Option<Box<state::Deferred>>,
}

/// `None` unless the row is that of an invoked invocation.
fn invoked(row: &ScanRow) -> Option<Invoked> {
    if row.key.first() != Some(&(Table::Invocation as u8)) || status_in(&row.value) != Ok(Status::Invoked) {
        return None;
    }
    let id = keys::parse_invocation(&row.key)?;
    let Deferral { deferred } = Deferral::decode(&row.value[..]).ok()?;
    Some(Invoked { id, deferred })
}
