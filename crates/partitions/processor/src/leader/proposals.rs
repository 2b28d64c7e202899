//! Commands on their way into the log: queued, appended in a record, committed.
//!
//! [`Proposals::propose`] queues a command with a [`Callback`]. [`Proposals::append`] puts everything that waits into
//! one record. [`Proposals::pop_committed`] returns the record when a quorum has stored it; the leader then applies it
//! and runs the callbacks. A command that nothing waits for can share the record of a later one: see
//! [`Proposals::propose_lazily`]. See [`Proposals::next_record_at`] for how many records can be on their way.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use abide_clock::Instant;
use abide_clock::agreement::Times;
use abide_clock::random::HashMap;
use abide_log::Sequencer;
use abide_memory::Reservation;
use abide_partition_client::Responder;
use abide_partition_client::protocol::{Request, Response};
use abide_probe::{self as probe, Probe};
use abide_scheduler::Admitted;
use abide_state_machine::encode_record;
use abide_state_machine::proto::{self as state, command::Kind};
use abide_state_machine::streams::StreamId;
use abide_types::{InvocationId, InvocationTarget, Lsn, Timestamp};
use prost::Message as _;

use super::attempts::active::Start;
use crate::limits::ProcessorOptions;
use crate::reporting::metrics::Appended;

/// This many records may be uncommitted, however close together they were appended.
const UNSPACED_RECORDS: usize = 3;
/// Further records are spaced, so that about this many are appended during one commit.
const RECORDS_A_COMMIT: u32 = 12;
/// The shortest spacing. With quicker commits, further records would cost more CPU than they save time.
const SPACING_MIN: Duration = Duration::from_millis(2);
/// A lazy command waits for the time of two commits, within these limits. A sync that it started sooner could delay
/// the command whose record it should have shared.
const LAZY_WAIT_MIN: Duration = Duration::from_millis(50);
const LAZY_WAIT_MAX: Duration = Duration::from_millis(500);

/// How long a command can wait to share the record of a later one. The most urgent kind comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Laziness {
    /// Something waits for its commit.
    None,
    /// For a small part of a commit: others should see it soon, but the next command usually follows at once.
    Brief,
    /// For [`LAZY_WAIT_MIN`] or more.
    Long,
}

/// What to do when a command is applied.
pub(crate) enum Callback {
    /// Nothing.
    None,
    /// Answer the client that created or joined an invocation.
    Invoke {
        id: InvocationId,
        target: Box<InvocationTarget>,
        /// Whether the client waits for the result, and not only for the acceptance.
        wait: bool,
        /// The scheduler's admission, if the request is a call that counts toward an overload.
        call: Option<Admitted>,
        responder: Responder,
    },
    /// Count one message of a producer's request. Only the last message has the responder, and answers for the whole
    /// request.
    Ingest {
        /// How many messages of the request created no invocation.
        known: Arc<AtomicU32>,
        responder: Option<Responder>,
    },
    /// Return the reply of the state machine, or confirm that the command is durable if it has none.
    Reply(Responder),
    /// Forget the timer with this key, which a client fires early, and confirm that.
    Wake(bytes::Bytes, Responder),
    /// Answer a query again, now that this leader is confirmed.
    Read(Box<Request>, Responder),
    /// Answer a command that changes a stream, and return its memory to the stream's pool.
    ChangeStream(StreamId, Reservation, Responder),
    /// Read a stream, now that this leader is confirmed.
    ReadStream(Box<state::ReadStream>, Responder),
    /// Release the scheduler's hold on the invocation, if it is still in this start. The hold keeps the next attempt
    /// from starting before the command is applied.
    Effects(
        InvocationId,
        Start,
        /// The invoker's memory for large effects, which the command still occupies on its way through the log.
        #[expect(dead_code, reason = "only dropped")]
        Reservation,
    ),
}

impl Callback {
    fn exclusive_key(&self) -> Option<u64> {
        match self {
            Self::Invoke { call: Some(call), .. } => call.exclusive_key(),
            _ => None,
        }
    }

    /// Tells the client to ask the next leader.
    fn dismiss(self) {
        self.refuse(Response::NotLeader);
    }

    fn refuse(self, response: Response) {
        match self {
            Self::Invoke { responder, .. }
            | Self::Reply(responder)
            | Self::Wake(_, responder)
            | Self::Read(_, responder)
            | Self::ChangeStream(_, _, responder)
            | Self::ReadStream(_, responder)
            | Self::Ingest { responder: Some(responder), .. } => responder.answer(response),
            Self::None | Self::Effects(..) | Self::Ingest { .. } => {}
        }
    }
}

/// A record that is appended to the log and not applied.
pub(crate) struct Record {
    pub(crate) lsn: Lsn,
    pub(crate) batch: state::Batch,
    /// The callback of each command in `batch`, in the same order.
    pub(crate) callbacks: Vec<Callback>,
    pub(crate) appended_at: Instant,
    pub(crate) appended: Appended,
}

/// A command that waits for a record.
struct Proposal {
    command: state::Command,
    /// The encoded size of the command.
    bytes: usize,
    callback: Callback,
}

/// The leader's commands that are not applied.
pub(crate) struct Proposals<'a> {
    options: &'a ProcessorOptions,
    waiting: VecDeque<Proposal>,
    waiting_bytes: usize,
    /// The time at which the waiting commands get a record of their own. Set only while all of them are lazy.
    lazy_until: Option<Instant>,
    in_flight: VecDeque<Record>,
    /// The number of calls in `waiting` and `in_flight` for each [exclusive key](Admitted::exclusive_key).
    calls_by_key: HashMap<u64, usize>,
    /// How long the last commit took.
    commit_time: Duration,
    /// Whether the disks of the log are full; see [`super::full_disk`].
    pub(crate) lacks_space: bool,
}

impl<'a> Proposals<'a> {
    /// Creates an empty queue.
    pub(crate) fn new(options: &'a ProcessorOptions) -> Self {
        Self {
            options,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            lazy_until: None,
            in_flight: VecDeque::new(),
            calls_by_key: HashMap::default(),
            commit_time: Duration::ZERO,
            lacks_space: false,
        }
    }

    /// Queues a command for the next record.
    ///
    /// A command that is too large for the log is dropped, and its client gets an error. The limits for payloads are
    /// lower, so only a client that ignores them can cause this.
    pub(crate) fn propose(&mut self, kind: Kind, callback: Callback) {
        self.flush();
        let command = state::Command { kind: Some(kind) };
        let bytes = command.encoded_len();
        let limit = self.options.command_bytes_max();
        if limit < bytes {
            tracing::error!(bytes, limit, "rejected a command that is too large for the log");
            let reason = format!("the command has {bytes} bytes, the limit is {limit}");
            callback.refuse(Response::Stopped(reason));
            return;
        }
        if let Some(key) = callback.exclusive_key() {
            *self.calls_by_key.entry(key).or_default() += 1;
        }
        self.waiting_bytes += bytes;
        self.waiting.push_back(Proposal { command, bytes, callback });
        if !self.has_room_to_delete() {
            probe::reached(Probe::ProposalsFull);
        }
    }

    /// Queues a lazy command. Nothing may wait for it, and losing it must be equivalent to a slightly earlier crash.
    ///
    /// The command keeps its position in the order. It is appended with the next command that is not lazy, when the
    /// queue or a record is full, or when the wait of any lazy command is over.
    pub(crate) fn propose_lazily(&mut self, kind: Kind, callback: Callback, laziness: Laziness) {
        let own = match laziness {
            Laziness::None => return self.propose(kind, callback),
            Laziness::Brief => abide_clock::now() + self.spacing().min(LAZY_WAIT_MIN),
            Laziness::Long => abide_clock::now() + (2 * self.commit_time).clamp(LAZY_WAIT_MIN, LAZY_WAIT_MAX),
        };
        let until = if self.waiting.is_empty() { Some(own) } else { self.lazy_until.map(|at| at.min(own)) };
        self.propose(kind, callback);
        self.lazy_until = until.filter(|_| self.can_wait());
    }

    /// Whether lazy commands may keep waiting: some are queued, and both the queue and their record have room for more.
    fn can_wait(&self) -> bool {
        self.has_room_to_delete()
            && (1..self.options.record_commands_max).contains(&self.waiting.len())
            && self.waiting_bytes < self.options.record_bytes_max
    }

    /// Ends the wait of lazy commands.
    pub(crate) fn flush(&mut self) {
        self.lazy_until = None;
    }

    /// When the wait of lazy commands ends. `None` unless only such commands are queued.
    pub(crate) fn lazy_until(&self) -> Option<Instant> {
        self.lazy_until
    }

    /// Whether more commands may be queued. False if the queue is full or the disks of the log are full.
    pub(crate) fn has_room(&self) -> bool {
        !self.lacks_space && self.has_room_to_delete()
    }

    /// The number of small commands that may still be queued.
    pub(crate) fn room(&self) -> usize {
        if self.has_room() { self.options.proposals_max - self.waiting.len() } else { 0 }
    }

    /// Whether the queue has room, regardless of the disks. Commands that delete data are accepted even while the disks
    /// are full.
    pub(crate) fn has_room_to_delete(&self) -> bool {
        self.waiting.len() < self.options.proposals_max && self.waiting_bytes < self.options.proposals_bytes_max
    }

    /// When the queued commands get a record, unless a commit comes first. `None` if they wait for a commit.
    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.lazy_until.or_else(|| self.next_record_at().filter(|_| !self.waiting.is_empty()))
    }

    /// From when on another record may follow the last uncommitted one. `None` if there is none, or if a commit has to
    /// come first.
    ///
    /// A record costs far more than a command in it, so commands should accumulate. But if they waited for the next
    /// commit, each step of a call would take up to two. With commits of 60 ms, a command waits for at most 5 ms.
    fn next_record_at(&self) -> Option<Instant> {
        let last = self.in_flight.back().filter(|_| self.in_flight.len() < self.options.records_in_flight_max)?;
        if self.in_flight.len() < UNSPACED_RECORDS {
            return Some(last.appended_at);
        }
        let bytes: usize = self.in_flight.iter().map(|record| record.appended.bytes).sum();
        (bytes < UNSPACED_RECORDS * self.options.record_bytes_max).then(|| last.appended_at + self.spacing())
    }

    fn spacing(&self) -> Duration {
        (self.commit_time / RECORDS_A_COMMIT).max(SPACING_MIN)
    }

    /// Appends the queued commands to the log in as few records as possible, as far as the records in flight allow.
    /// Does nothing while only lazy commands wait and their time has not come.
    pub(crate) fn append(&mut self, sequencer: &mut Sequencer, clock: impl Fn() -> Times) {
        self.lazy_until.take_if(|at| *at <= abide_clock::now());
        if self.lazy_until.is_some() {
            return;
        }
        while !self.waiting.is_empty()
            && (self.is_applied() || self.next_record_at().is_some_and(|at| at <= abide_clock::now()))
        {
            let (commands, callbacks) = self.take_record();
            let times = clock();
            let expiry = (times.expiry < times.current).then_some(times.expiry);
            let latest = (times.current < times.latest).then_some(times.latest);
            let batch = state::Batch {
                at: Timestamp::from_system(times.current).0,
                latest: latest.map(|latest| Timestamp::from_system(latest).0),
                expiry: expiry.map(|expiry| Timestamp::from_system(expiry).0),
                is_traced: self.options.tracer.is_on(),
                commands,
            };
            let payload = encode_record(&batch);
            let appended = Appended { commands: batch.commands.len(), bytes: payload.len() };
            let lsn = sequencer.append(payload);
            self.in_flight.push_back(Record { lsn, batch, callbacks, appended_at: abide_clock::now(), appended });
        }
    }

    /// Removes the commands of the next record.
    fn take_record(&mut self) -> (Vec<state::Command>, Vec<Callback>) {
        let commands_max = self.options.record_commands_max;
        let bytes_max = self.options.record_bytes_max;
        let mut commands = Vec::with_capacity(self.waiting.len().min(commands_max));
        let mut callbacks = Vec::with_capacity(commands.capacity());
        let mut bytes = 0;
        while commands.len() < commands_max
            && let Some(next) = self.waiting.pop_front_if(|next| commands.is_empty() || bytes + next.bytes <= bytes_max)
        {
            bytes += next.bytes;
            commands.push(next.command);
            callbacks.push(next.callback);
        }
        self.waiting_bytes -= bytes;
        if !self.waiting.is_empty() {
            probe::reached(Probe::RecordSplit);
        }
        (commands, callbacks)
    }

    /// Removes the first record, if it lies below `committed`.
    pub(crate) fn pop_committed(&mut self, committed: Lsn) -> Option<Record> {
        let record = self.in_flight.pop_front_if(|record| record.lsn < committed)?;
        self.commit_time = abide_clock::now() - record.appended_at;
        for key in record.callbacks.iter().filter_map(Callback::exclusive_key) {
            match self.calls_by_key.entry(key) {
                Entry::Occupied(calls) if *calls.get() == 1 => _ = calls.remove(),
                calls => _ = calls.and_modify(|count| *count -= 1),
            }
        }
        Some(record)
    }

    /// Whether calls for an [exclusive key](Admitted::exclusive_key) are on their way into the log.
    pub(crate) fn has_calls_for(&self, key: u64) -> bool {
        self.calls_by_key.contains_key(&key)
    }

    /// Whether all appended records are applied.
    pub(crate) fn is_applied(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether no command is on its way into the log. Lazy commands that still wait do not count.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_applied() && (self.waiting.is_empty() || self.lazy_until.is_some())
    }

    /// When the oldest record that is not applied was appended.
    pub(crate) fn oldest_in_flight(&self) -> Option<Instant> {
        self.in_flight.front().map(|record| record.appended_at)
    }

    /// Returns the number of queued commands, their size in bytes, and the number of records in flight.
    pub(crate) fn counts(&self) -> (usize, usize, usize) {
        (self.waiting.len(), self.waiting_bytes, self.in_flight.len())
    }

    /// The commands that are not applied, in their order.
    pub(crate) fn commands(&self) -> impl Iterator<Item = &Kind> {
        let appended = self.in_flight.iter().flat_map(|record| &record.batch.commands);
        let waiting = self.waiting.iter().map(|next| &next.command);
        appended.chain(waiting).filter_map(|command| command.kind.as_ref())
    }

    /// Whether a client has proposed to fire the timer with this key.
    pub(crate) fn wakes(&self, key: &[u8]) -> bool {
        let appended = self.in_flight.iter().flat_map(|record| &record.callbacks);
        let mut callbacks = appended.chain(self.waiting.iter().map(|next| &next.callback));
        callbacks.any(|callback| matches!(callback, Callback::Wake(woken, _) if woken == key))
    }

    /// Checks that the records in flight are exactly those of the log after `applied`, and that no command waits
    /// without a reason. `is_held` tells whether a backup holds the partition.
    pub(crate) fn check_invariants(&self, applied: Lsn, sequencer: &Sequencer, is_held: bool) {
        assert_eq!(applied.next(), sequencer.committed(), "exactly the committed records are applied");
        let mut next = applied.next();
        for record in &self.in_flight {
            assert_eq!(record.lsn, next, "the records in flight are contiguous");
            assert_eq!(record.callbacks.len(), record.batch.commands.len());
            next = next.next();
        }
        assert_eq!(next, sequencer.next(), "all appended records are applied or in flight");
        let bytes = self.waiting.iter().map(|next| next.bytes);
        assert_eq!(self.waiting_bytes, bytes.sum::<usize>());
        assert!(self.calls_by_key.is_empty() || self.commands().next().is_some(), "only unapplied calls count");
        assert!(self.lazy_until.is_none() || self.can_wait(), "lazy commands never keep others out");
        assert!(
            self.waiting.is_empty()
                || is_held
                || self.lazy_until.is_some()
                || UNSPACED_RECORDS.min(self.options.records_in_flight_max) <= self.in_flight.len(),
            "commands wait only for a backup, for another command or for records in flight"
        );
    }

    /// Tells the clients of all unapplied commands to ask the next leader. Their commands may still be committed.
    pub(crate) fn dismiss(&mut self) {
        let appended = self.in_flight.drain(..).flat_map(|record| record.callbacks);
        let waiting = self.waiting.drain(..).map(|next| next.callback);
        appended.chain(waiting).for_each(Callback::dismiss);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(bytes: usize) -> Kind {
        Kind::Fail(state::Fail {
            failure: Some(state::Failure { message: "x".repeat(bytes), ..Default::default() }),
            ..Default::default()
        })
    }

    #[test]
    fn a_record_exceeds_its_limit_only_with_a_single_command() {
        let options = ProcessorOptions::default();
        let mut proposals = Proposals::new(&options);
        for bytes in [600_000, 500_000, 400_000, 2_000_000, 1] {
            proposals.propose(fail(bytes), Callback::None);
        }
        let mut records = Vec::new();
        while !proposals.waiting.is_empty() {
            records.push(proposals.take_record().0.len());
        }
        assert_eq!(records, [1, 2, 1, 1]);
        assert_eq!(proposals.waiting_bytes, 0);
    }

    #[test]
    fn a_command_that_is_too_large_for_the_log_is_rejected() {
        let options = ProcessorOptions { message_bytes_max: 6 << 20, ..ProcessorOptions::default() };
        let mut proposals = Proposals::new(&options);
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        proposals.propose(fail(options.command_bytes_max()), Callback::Reply(Responder::Local(sender)));
        assert!(matches!(receiver.try_recv(), Ok(Response::Stopped(_))));
        assert!(proposals.waiting.is_empty());
    }
}
