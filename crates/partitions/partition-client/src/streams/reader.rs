//! Follows a stream for one client. Start at [`Reader::wait`].
//!
//! A reader gets its pages from the *tail*, the node's cache of the stream's latest appends. If the tail lacks them, it
//! asks the leader. A reader keeps only its offset, so a slow one costs no memory and delays no other reader.

use abide_clock::Instant;
use tokio::sync::watch;

use super::tails::{Found, Tail, Tails};
use super::{ReadStream, Start, StreamId, StreamPage, StreamStatus};
use crate::api::RouteError;

/// The position of one client in a stream.
pub struct Reader {
    tails: Tails,
    id: StreamId,
    from: Option<Start>,
    /// Whether the stream is known to contain `from`.
    is_known: bool,
    tail: Option<watch::Receiver<Tail>>,
}

impl Reader {
    /// A reader that begins at `from`, or at the beginning.
    pub fn new(tails: &Tails, id: StreamId, from: Option<Start>) -> Self {
        Self { tails: tails.clone(), id, from, is_known: false, tail: tails.find(&id) }
    }

    /// Returns the next page without waiting for appends. If the reader has seen all appends, the page is *idle*: it
    /// has no data and reports no change.
    pub async fn next(&mut self) -> Result<StreamPage, RouteError> {
        match self.find() {
            Found::Page(page) => Ok(self.pass(page)),
            Found::Behind | Found::Nothing => self.ask_leader().await,
        }
    }

    /// Waits for the next page that is not idle. Dropping the future loses nothing.
    pub async fn wait(&mut self) -> Result<StreamPage, RouteError> {
        loop {
            let page = match self.find() {
                Found::Page(page) => Some(self.pass(page)),
                Found::Behind if self.is_known => None,
                Found::Behind | Found::Nothing => {
                    let page = self.ask_leader().await?;
                    if page.is_idle() {
                        continue;
                    }
                    Some(page)
                }
            };
            match (page.filter(|page| !page.is_idle()), &mut self.tail) {
                (Some(page), _) => return Ok(page),
                // A tail is marked as abandoned before it is dropped.
                (None, Some(tail)) => drop(tail.changed().await),
                (None, None) => {}
            }
        }
    }

    /// Like [`Self::wait`], but returns an idle page when `timeout` ends.
    ///
    /// An idle page tells the client that it is up to date. The reader therefore asks the leader to confirm this,
    /// unless the tail has received an answer from the leader during the wait.
    pub async fn wait_until(&mut self, timeout: impl Future<Output = ()>) -> Result<StreamPage, RouteError> {
        let since = abide_clock::now();
        tokio::select! {
            biased;
            page = self.wait() => page,
            () = timeout => if self.has_answer_after(since) {self.next().await} else {self.ask_leader().await},
        }
    }

    fn has_answer_after(&self, since: Instant) -> bool {
        self.tail.as_ref().is_some_and(|tail| since < tail.borrow().answered_at)
    }

    fn find(&mut self) -> Found {
        match (self.from, &mut self.tail) {
            (Some(Start::Offset(offset)), Some(tail)) => tail.borrow_and_update().after(offset),
            _ => Found::Nothing,
        }
    }

    async fn ask_leader(&mut self) -> Result<StreamPage, RouteError> {
        let read = ReadStream { from: self.from, ..ReadStream::default() };
        let page = self.tails.partitions.read_stream(self.id, read).await?;
        if page.is_up_to_date && !page.is_closed {
            self.tail = Some(self.tails.follow(self.id, &page));
        }
        Ok(self.pass(page))
    }

    /// Advances the reader to the end of `page`, unless the read has failed, and returns the page.
    fn pass(&mut self, page: StreamPage) -> StreamPage {
        if page.status() == StreamStatus::Done {
            self.from = Some(Start::Offset(page.end()));
            self.is_known = true;
        }
        page
    }
}
