//! Answers the reads of streams, and holds those that wait for an append. Start at [`Readers::read`].
//!
//! A deposed leader does not know what its successor has accepted. It must not claim that a stream has no more data or
//! does not exist. Such an answer therefore waits until another record is committed, which confirms the leadership. A
//! reader that an append wakes needs no confirmation, because the append has just been committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_clock::Instant;
use abide_partition_client::Responder;
use abide_partition_client::protocol::{Response, STREAM_WAIT_MAX};
use abide_probe::flaw::{self, Flaw};
use abide_state_machine::proto::{ChangeStream, ReadStream, StreamOperation, StreamStatus, command::Kind};
use abide_state_machine::streams::{self, Read, StreamId};
use abide_types::{Timestamp, error_chain};

use crate::leader::deadlines::Deadline;
use crate::leader::partition::Partition;
use crate::leader::proposals::Callback;

/// The shortest wait, so that a stream that is about to expire causes no busy loop.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// The reads that wait for an append, one for each stream and node. They fail when the leader stops, and their nodes
/// ask the next leader.
#[derive(Default)]
pub(crate) struct Readers {
    /// The waiting reads, by their stream and a serial number.
    waiting: BTreeMap<(StreamId, u64), Waiting>,
    ends: BTreeSet<(Instant, (StreamId, u64))>,
    next: u64,
}

struct Waiting {
    request: Box<ReadStream>,
    responder: Responder,
    until: Instant,
}

impl Readers {
    /// Answers a read now, after a commit, or when its stream changes.
    pub(crate) fn read(&mut self, partition: &mut Partition<'_>, request: Box<ReadStream>, responder: Responder) {
        let (id, Read { page, stream }) = match read(partition, &request) {
            Ok(read) => read,
            Err(reason) => return responder.answer(Response::Stopped(reason)),
        };
        let now = partition.context.now();
        let renews = !request.only_describes && stream.as_ref().is_some_and(|stream| stream.needs_renewal(now));
        let is_final = page.status() != StreamStatus::Done || page.is_up_to_date && !request.waits;
        if is_final && flaw::is_planted(Flaw::UnconfirmedStreamRead) {
            return Self::answer(partition, &request, responder);
        }
        if renews || is_final {
            return confirm(partition, request, responder, renews);
        }
        if !page.is_idle() {
            return responder.answer(Response::StreamPage(Box::new(page)));
        }
        if partition.context.options.waiters_max <= self.waiting.len() {
            return responder.answer(Response::Overloaded);
        }
        // Wait for at most half of the stream's remaining lifetime. The next read then renews the stream in time, or
        // notices its expiry.
        let left = Timestamp(stream.map_or(0, |stream| stream.expires_at)).since(now);
        let until = abide_clock::now() + (left / 2).clamp(WAIT_MIN, STREAM_WAIT_MAX);
        self.next += 1;
        self.ends.insert((until, (id, self.next)));
        self.waiting.insert((id, self.next), Waiting { request, responder, until });
        partition.deadlines.touch(Deadline::StreamReaders);
    }

    /// Answers a read with the stream's current content. Must be called only after a commit has confirmed the
    /// leadership.
    pub(crate) fn answer(partition: &Partition<'_>, request: &ReadStream, responder: Responder) {
        responder.answer(match read(partition, request) {
            Ok((_, read)) => Response::StreamPage(Box::new(read.page)),
            Err(reason) => Response::Stopped(reason),
        });
    }

    /// Answers all reads that wait for the stream `id`, which has just changed.
    pub(crate) fn on_change(&mut self, partition: &Partition<'_>, id: StreamId) {
        for (key, reader) in self.waiting.extract_if((id, 0)..=(id, u64::MAX), |_, _| true) {
            self.ends.remove(&(reader.until, key));
            Self::answer(partition, &reader.request, reader.responder);
        }
    }

    /// When the next wait ends.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        self.ends.first().map(|(until, _)| *until)
    }

    /// Ends the waits whose time is up. Each of these reads is answered after a commit has confirmed the leadership.
    pub(crate) fn expire(&mut self, partition: &mut Partition<'_>, now: Instant) {
        while self.next_expiry().is_some_and(|until| until <= now)
            && let Some(reader) = self.ends.pop_first().and_then(|(_, key)| self.waiting.remove(&key))
        {
            if !reader.responder.is_known_to_be_gone() {
                confirm(partition, reader.request, reader.responder, false);
            }
        }
    }
}

fn read(partition: &Partition<'_>, request: &ReadStream) -> Result<(StreamId, Read), String> {
    let id = StreamId::from_bytes(&request.id).ok_or("invalid stream id")?;
    let read = streams::read(&*partition.store, &id, request, partition.context.expiry());
    Ok((id, read.map_err(|error| error_chain(&error))?))
}

/// Proposes a command, and answers the read when the command is applied. The command renews the stream if `renews` is
/// set, and is a no-op otherwise.
fn confirm(partition: &mut Partition<'_>, request: Box<ReadStream>, responder: Responder, renews: bool) {
    let command = if renews {
        Kind::ChangeStream(Box::new(ChangeStream {
            id: request.id.clone(),
            operation: StreamOperation::Renew as i32,
            ..ChangeStream::default()
        }))
    } else {
        Kind::no_op()
    };
    partition.proposals.propose(command, Callback::ReadStream(request, responder));
}
