//! Caches the latest appends of the streams that readers on this node follow. The cache of one stream is its *tail*.
//!
//! A thousand readers must not send a thousand requests for each append. One task for each stream therefore waits for
//! appends at the leader, and keeps the latest ones for all readers. Start at [`Tails::follow`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_probe::flaw::{self, Flaw};
use abide_state_machine::streams::{PAGE_BYTES, fits_page};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{ReadStream, Start, StreamChunk, StreamId, StreamOffset, StreamPage, StreamStatus};
use crate::PartitionClient;

/// A tail outlives its last reader by this time, so that a client finds it again with its next long poll.
const LINGER: Duration = Duration::from_secs(2);
/// The maximum size and number of the appends in a tail. A reader that is further behind asks the leader.
const BYTES_MAX: usize = 2 * PAGE_BYTES;
const CHUNKS_MAX: usize = 256;

/// The tails of one node. Cheap to clone.
#[derive(Clone)]
pub struct Tails {
    pub(super) partitions: PartitionClient,
    tails: Arc<Mutex<HashMap<StreamId, watch::Sender<Tail>>>>,
}

/// The end of one stream, as this node knows it.
pub(super) struct Tail {
    /// The last answer of the leader, without its chunks.
    last: StreamPage,
    /// The latest appends, without gaps up to `end`.
    chunks: VecDeque<StreamChunk>,
    bytes: usize,
    end: StreamOffset,
    pub(super) answered_at: Instant,
    /// Set when the task of the tail has ended, for example because the stream was deleted. Readers then ask the
    /// leader, which knows the reason.
    is_abandoned: bool,
}

/// What a tail has for a reader.
pub(super) enum Found {
    /// The page that begins at the reader's offset. It can be idle.
    Page(StreamPage),
    /// The tail has not reached the offset yet.
    Behind,
    /// The tail cannot serve the offset, so the reader has to ask the leader.
    Nothing,
}

impl Tails {
    /// Creates the tails of a node that follows nothing yet.
    pub fn new(partitions: PartitionClient) -> Self {
        let tails = Arc::default();
        Self { partitions, tails }
    }

    /// Returns the tail of a stream, if the node follows it. `None` for a closed stream, because its tail no longer
    /// asks the leader and would not notice a deletion.
    pub(super) fn find(&self, id: &StreamId) -> Option<watch::Receiver<Tail>> {
        let tails = self.tails.lock();
        tails.get(id).filter(|tail| !tail.borrow().last.is_closed).map(watch::Sender::subscribe)
    }

    /// Returns the tail of a stream. If this incarnation of the stream has none, starts one at the end of `page`.
    pub(super) fn follow(&self, id: StreamId, page: &StreamPage) -> watch::Receiver<Tail> {
        let mut tails = self.tails.lock();
        let end = page.end();
        if let Some(tail) = tails.get(&id).filter(|tail| tail.borrow().end.incarnation == end.incarnation) {
            return tail.subscribe();
        }
        let (tail, receiver) = watch::channel(Tail {
            last: StreamPage { content_type: page.content_type.clone(), is_up_to_date: true, ..StreamPage::default() },
            chunks: VecDeque::new(),
            bytes: 0,
            end,
            answered_at: abide_clock::now(),
            is_abandoned: false,
        });
        tails.insert(id, tail.clone());
        tokio::spawn(self.clone().run(id, tail));
        receiver
    }

    async fn run(self, id: StreamId, tail: watch::Sender<Tail>) {
        let unused = async {
            while tail.receiver_count() > 0 {
                tail.closed().await;
                abide_clock::sleep(LINGER).await;
            }
        };
        tokio::select! {
            biased;
            () = self.receive(id, &tail) => {}
            () = unused => {}
        }
        let mut tails = self.tails.lock();
        if tails.get(&id).is_some_and(|known| known.same_channel(&tail)) {
            tails.remove(&id);
        }
        drop(tails);
        tail.send_modify(|tail| tail.is_abandoned = true);
    }

    /// Adds the appends of a stream to its tail, until the stream is closed or cannot be read.
    async fn receive(&self, id: StreamId, tail: &watch::Sender<Tail>) {
        while !tail.borrow().last.is_closed {
            let read =
                ReadStream { from: Some(Start::Offset(tail.borrow().end)), waits: true, ..ReadStream::default() };
            match self.partitions.read_stream(id, read).await {
                Ok(page) if page.status() == StreamStatus::Done => tail.send_modify(|tail| tail.add(page)),
                _ => return,
            }
        }
        // Keep the tail for a while, so that its readers can take their last pages.
        abide_clock::sleep(LINGER).await;
    }
}

impl Tail {
    fn add(&mut self, mut page: StreamPage) {
        self.end = page.end();
        self.answered_at = abide_clock::now();
        for chunk in std::mem::take(&mut page.chunks) {
            self.bytes += chunk.data.len();
            self.chunks.push_back(chunk);
        }
        self.last = page;
        while (self.bytes > BYTES_MAX || self.chunks.len() > CHUNKS_MAX)
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.bytes -= oldest.data.len();
        }
    }

    pub(super) fn after(&self, offset: StreamOffset) -> Found {
        let is_earlier = |chunk: &StreamChunk| chunk.start.unwrap_or_default().messages < offset.messages;
        let later = self.chunks.range(self.chunks.partition_point(is_earlier)..);
        let start = later.clone().next().and_then(|chunk| chunk.start).unwrap_or(self.end);
        if self.is_abandoned || start != offset {
            let is_behind = self.end.incarnation == offset.incarnation && self.end.messages < offset.messages;
            return if is_behind && !self.is_abandoned { Found::Behind } else { Found::Nothing };
        }
        let count = later.len();
        let mut bytes = 0;
        let chunks = Vec::from_iter(later.take_while(|chunk| fits_page(&mut bytes, chunk)).cloned());
        let has_all = chunks.len() == count;
        Found::Page(StreamPage {
            start: Some(offset),
            chunks,
            is_up_to_date: (has_all || flaw::is_planted(Flaw::PartialPageIsUpToDate)) && self.last.is_up_to_date,
            is_closed: has_all && self.last.is_closed,
            ..self.last.clone()
        })
    }
}
