//! The jobs with streams. Each run has a new stream, so that it can be repeated after a restore.
//!
//! - All readers see the acknowledged appends in one order, without gaps or repeats.
//! - Nothing follows a close, and no older epoch follows a newer one.
//! - An owned stream closes after its owner's last append.
//! - A page that is marked as up to date or closed has all earlier appends, also if it comes from the cache of a node.
//! - A stalled reader delays no writer: one reads on only after all have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::Operation;
use abide_partition_client::streams::{
    ChangeStream, ExpiryKind, PAGE_BYTES, ReadStream, Reader, Start, StreamExpiry, StreamId, StreamLimits,
    StreamOffset, StreamOperation, StreamPage, StreamPath, StreamProducer, StreamReply, StreamStatus,
};
use futures::future::{join, join3};

use super::jobs::Tools;
use crate::partitions::node::ingress::TAILS;
use crate::partitions::program::Token;
use crate::partitions::services::handlers::{NARRATED, stream_of};

/// A reader follows a stream through one node until it is silent for this long.
const PATIENCE: Duration = Duration::from_millis(80);

/// An append, and the offset after it.
type Message = (String, Option<StreamOffset>);

/// What one reader has seen.
#[derive(Debug, Default, PartialEq)]
struct Seen {
    messages: Vec<Message>,
    is_closed: bool,
}

pub(super) fn path_of(token: Token) -> StreamPath {
    StreamPath::parse(None, &stream_of(token)).expect("the path is valid")
}

pub(super) fn append(text: &str) -> ChangeStream {
    ChangeStream {
        content_type: "text/plain".to_owned(),
        data: text.to_owned().into(),
        messages: 1,
        limits: Some(StreamLimits::default()),
        ..ChangeStream::default()
    }
}

fn produced(epoch: u64, seq: u64) -> ChangeStream {
    let id = "writer".to_owned();
    ChangeStream { producer: Some(StreamProducer { id, epoch, seq }), ..append(&format!("epoch {epoch} seq {seq}")) }
}

pub(super) fn create(token: Token, text: &str) -> ChangeStream {
    ChangeStream { operation: StreamOperation::Create as i32, path: Some(path_of(token)), ..append(text) }
}

/// Fails if a page claims to be up to date or to be the last one, and lacks an append that ends at `acknowledged`.
pub(super) fn check_up_to_date(page: &StreamPage, acknowledged: Option<StreamOffset>) -> Result<(), String> {
    let has = page.end().messages;
    let needs = acknowledged.unwrap_or_default().messages;
    if page.status() != StreamStatus::Done || (page.is_up_to_date || page.is_closed) && has < needs {
        return Err(format!("a page is not up to date: {:?} with {has} of {needs} messages", page.status()));
    }
    Ok(())
}

impl Tools {
    /// Lets a reader fall more than a page behind another one on the same node.
    pub(super) async fn lag_on_stream(&self) -> Result<(), String> {
        let token = self.ledger.next_token();
        let id = path_of(token).id();
        self.change_stream(id, create(token, "first")).await;
        let read = move |client: PartitionClient| async move {
            let [mut fast, mut slow] = [(); 2].map(|()| Reader::new(&TAILS.get(), id, None));
            fast.next().await.ok()?;
            slow.next().await.ok()?;
            let mut end = None;
            for closes in [false, true] {
                let large = ChangeStream { closes, ..append(&"x".repeat(PAGE_BYTES / 2)) };
                end = Some(client.change_stream(id, large).await.ok()?.end?);
                fast.wait().await.ok()?;
            }
            Some(check_up_to_date(&slow.wait().await.ok()?, end))
        };
        let checked = self.api.once(read).await.unwrap_or(Ok(()));
        self.leave_rows(id).await;
        checked
    }

    pub(super) async fn race_on_stream(&self) -> Result<(), String> {
        let token = self.ledger.next_token();
        let id = path_of(token).id();
        self.change_stream(id, create(token, "first")).await;
        let mut stalled = Seen::default();
        let mut live = Seen::default();
        self.read_on(id, &mut stalled).await?;
        let write = async {
            let (old, new, plain) = join3(self.write(id, 1), self.write(id, 2), self.write_without_producer(id)).await;
            let close = ChangeStream { closes: true, ..append("") };
            let closed = self.change_stream(id, close).await;
            let late = self.change_stream(id, append("late")).await;
            ([old, new, plain].concat(), closed, late.status())
        };
        let ((acknowledged, closed, late), read) = join(write, self.read_to_end(id, &mut live)).await;
        read?;
        self.read_to_end(id, &mut stalled).await?;
        let texts = Vec::from_iter(live.messages.iter().map(|(text, _)| text));
        let is_there = |(text, end): &Message| {
            live.messages.iter().any(|message| message.0 == *text && end.is_none_or(|end| Some(end) == message.1))
        };
        let is_right = live == stalled
            && late == StreamStatus::Closed
            && live.messages.last().is_some_and(|(_, end)| *end == closed.end)
            && acknowledged.iter().all(is_there)
            && BTreeSet::from_iter(&texts).len() == texts.len()
            && texts.iter().filter(|text| text.starts_with("epoch")).is_sorted();
        if !is_right {
            return Err(format!(
                "after {acknowledged:?}, {closed:?} and {late:?}, readers have seen {live:?} and {stalled:?}"
            ));
        }
        self.leave_rows(id).await;
        Ok(())
    }

    /// Deletes a stream and creates one that expires. The scenario checks at its end that their rows are gone.
    async fn leave_rows(&self, id: StreamId) {
        let delete = ChangeStream { operation: StreamOperation::Delete as i32, ..append("") };
        self.change_stream(id, delete).await;
        let token = self.ledger.next_token();
        let kind = Some(ExpiryKind::IdleMs(1500));
        let brief = ChangeStream { expiry: Some(StreamExpiry { kind }), ..create(token, "brief") };
        self.change_stream(path_of(token).id(), brief).await;
    }

    pub(super) async fn follow_handler(&self, token: Token) -> Result<(), String> {
        let id = path_of(token).id();
        let is_killed = token.is_multiple_of(2);
        let invocation = self.api.invocation("Programs/narrate", None, token);
        self.api.send(&invocation).await;
        let mut seen = Seen::default();
        while seen.messages.is_empty() {
            self.read_on(id, &mut seen).await?;
        }
        if is_killed {
            sleep(self.api.random.millis(0..400)).await;
            self.api.operate(invocation.id, Operation::Kill).await;
        }
        self.read_to_end(id, &mut seen).await?;
        let count = if is_killed { seen.messages.len().min(NARRATED) } else { NARRATED };
        let texts = seen.messages.iter().map(|(text, _)| text.clone());
        if texts.eq((0..count).map(|number| number.to_string())) {
            Ok(())
        } else {
            Err(format!("the stream of a handler has {seen:?}"))
        }
    }

    /// Repeats a command until it has a reply that is final.
    pub(super) async fn change_stream(&self, id: StreamId, change: ChangeStream) -> StreamReply {
        let send = |client: PartitionClient, (id, change)| async move {
            let reply = client.change_stream(id, change).await.ok()?;
            (!matches!(reply.status(), StreamStatus::Unsupported | StreamStatus::Late)).then_some(reply)
        };
        self.api.request(&(id, change), send).await
    }

    /// Appends as one epoch of a producer. Returns what was acknowledged. The reply to a repeat has a later offset.
    async fn write(&self, id: StreamId, epoch: u64) -> Vec<Message> {
        let mut acknowledged = Vec::new();
        for seq in 0..3 {
            sleep(self.api.random.millis(0..40 * epoch)).await;
            let change = produced(epoch, seq);
            let text = String::from_utf8_lossy(&change.data).into_owned();
            match self.change_stream(id, change).await {
                reply if reply.status() == StreamStatus::Done => acknowledged.push((text, reply.end)),
                reply if reply.status() == StreamStatus::Repeated => acknowledged.push((text, None)),
                reply if reply.status() == StreamStatus::OldEpoch && epoch == 1 => break,
                reply => self.ledger.fail(format!("'{text}' has the reply {reply:?}")),
            }
            let read =
                |client: PartitionClient, id| async move { client.read_stream(id, ReadStream::default()).await.ok() };
            let end = acknowledged.last().and_then(|(_, end)| *end);
            if let Err(problem) = check_up_to_date(&self.api.request(&id, read).await, end) {
                self.ledger.fail(problem);
            }
        }
        acknowledged
    }

    /// Sends each append once. Only its node repeats it.
    async fn write_without_producer(&self, id: StreamId) -> Vec<Message> {
        let mut acknowledged = Vec::new();
        for number in 0..3 {
            let text = format!("plain {number}");
            let change = append(&text);
            let reply = self.api.once(move |client| async move { client.change_stream(id, change).await.ok() }).await;
            acknowledged
                .extend(reply.filter(|reply| reply.status() == StreamStatus::Done).map(|reply| (text, reply.end)));
        }
        acknowledged
    }

    async fn read_to_end(&self, id: StreamId, seen: &mut Seen) -> Result<(), String> {
        while !seen.is_closed {
            self.read_on(id, seen).await?;
        }
        Ok(())
    }

    /// Follows a stream through one node for a while.
    async fn read_on(&self, id: StreamId, seen: &mut Seen) -> Result<(), String> {
        let from = seen.messages.last().and_then(|(_, end)| end.map(Start::Offset));
        let follow = |_, (id, from)| async move {
            let mut reader = Reader::new(&TAILS.get(), id, from);
            let mut pages = vec![reader.wait().await.ok()?];
            let goes_on = |page: &StreamPage| page.status() == StreamStatus::Done && !page.is_closed;
            while pages.last().is_some_and(goes_on)
                && let Ok(Ok(page)) = timeout(PATIENCE, reader.wait()).await
            {
                pages.push(page);
            }
            Some(pages)
        };
        for page in self.api.request(&(id, from), follow).await {
            match page.status() {
                StreamStatus::Done => {}
                StreamStatus::UnknownStream if from.is_none() => sleep(self.api.random.millis(50..200)).await,
                status => return Err(format!("a reader that has seen {seen:?} gets {status:?}")),
            }
            seen.is_closed = page.is_closed;
            seen.messages
                .extend(page.chunks.iter().map(|chunk| (String::from_utf8_lossy(&chunk.data).into_owned(), chunk.end)));
        }
        Ok(())
    }
}
