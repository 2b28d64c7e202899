//! Applies one committed record. Start at [`StateMachine::apply`].
//!
//! Every replica applies the same records and must reach the same rows. There is therefore no clock, no randomness, and
//! no I/O except for the store. A replica cannot reject a record that a quorum has committed, so a command that is
//! invalid in the current state changes nothing. The effects of single commands are in
//! [`crate::invocations::lifecycle`], [`crate::journal::notifications`], [`crate::journal::commands`] and
//! [`crate::invocations::operations`].
//!
//! Each replica applies a record, and does so again after a restart. A record that needs too much memory would
//! therefore stop its partition permanently. Since version 8, commands pass large values as references, and all
//! commands of a record together process at most [`JOURNAL_ROWS_MAX`] rows of journals.

use std::cell::RefCell;
use std::collections::VecDeque;

use abide_types::{Feature, Lsn, PartitionId, Timestamp};
use bytes::Bytes;

use crate::action::{Action, Reply};
use crate::deletion::heads::Heads;
use crate::invocations::decoded::DecodedRows;
use crate::invocations::reported::Reported;
use crate::journal::waits::Waits;
use crate::keys::{self, Table};
use crate::legacy::indexed::Indexed;
use crate::legacy::restrictions::OldVersion;
use crate::lineage;
use crate::proto::{self, command::Kind};
use crate::record::{RecordError, decode_record};
use crate::store::{Counting, Reads, Store, StoreError};
use crate::term::{Term, VERSION};

/// The most journal rows that the commands of one record delete, copy, or search for callees. Later records do the
/// rest.
pub const JOURNAL_ROWS_MAX: usize = 2048;

/// Why a record could not be applied. The partition stops at this record; other partitions
/// continue.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The payload of the record is not a batch of commands.
    #[error("cannot decode record {lsn}")]
    Decode {
        /// The record.
        lsn: Lsn,
        /// The error of the decoder.
        source: RecordError,
    },
    /// The store failed.
    #[error("cannot apply record {lsn}")]
    Store {
        /// The record.
        lsn: Lsn,
        /// The error of the store.
        source: StoreError,
    },
    /// The log requires a newer version of the state machine.
    #[error(
        "record {lsn} requires state machine version {wanted}, this node supports up to {VERSION}: upgrade the node"
    )]
    Version {
        /// The record.
        lsn: Lsn,
        /// The required version.
        wanted: u32,
    },
}

/// The effects of a record.
#[derive(Debug, Default)]
pub struct Applied {
    /// Actions for the leader, in order.
    pub actions: Vec<Action>,
    /// One reply per command of the record.
    pub replies: Vec<Reply>,
    /// What the upkeep has deleted after the commands.
    pub expired: Expired,
}

/// How much [upkeep](crate::deletion::upkeep) a record may do after its commands.
#[derive(Default)]
pub(crate) struct Allowance {
    /// The number of rows that each kind of upkeep may process.
    pub(crate) rows: usize,
    /// The last record that the leader had applied when it proposed the commands. `None` if no command states it; no
    /// garbage is collected then.
    pub(crate) seen: Option<Lsn>,
}

/// The upkeep that remains to be done in a partition. The leader uses it to decide whether to propose a `Cleanup`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Upkeep {
    /// When the next invocations or journals expire. `None` if none are indexed.
    pub expires_at: Option<Timestamp>,
    /// When the next rows of streams are due. `None` if there are none.
    pub streams_due: Option<Timestamp>,
    /// Whether there are unused pieces to delete, or invocations of earlier versions to index.
    pub has_other_work: bool,
}

/// What the upkeep of a record has deleted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Expired {
    /// The number of completed invocations that were deleted.
    pub invocations: u64,
    /// The number of rows that were read to delete expired invocations.
    pub rows_read: u64,
}

/// The state machine of one partition. All state is in the store, and this struct only caches parts of it. Create a new
/// state machine when the content of the store is replaced.
#[derive(Debug, Clone)]
pub struct StateMachine {
    partition: PartitionId,
    partitions: u16,
    /// The current term and the progress of the index. `None` until the first record is applied.
    term: Option<(Term, Indexed)>,
    waits: Waits,
    heads: Heads,
    decoded: DecodedRows,
}

impl StateMachine {
    /// Creates the state machine for `partition` of `partitions`.
    pub fn new(partition: PartitionId, partitions: u16) -> Self {
        Self {
            partition,
            partitions,
            term: None,
            waits: Waits::default(),
            heads: Heads::default(),
            decoded: DecodedRows::default(),
        }
    }

    /// The leases that the keeper announced last. `None` if there are none, or until this state machine has applied a
    /// record.
    pub fn keeper_leases(&self) -> Option<proto::KeeperLeases> {
        self.term?.0.keeper_leases
    }

    /// Returns the upkeep that is pending in `store`, without doing any of it.
    ///
    /// # Errors
    /// A row cannot be read.
    pub fn upkeep(&mut self, store: &dyn Store) -> Result<Upkeep, StoreError> {
        let page = self.heads.expiry.first(store, u64::MAX)?;
        let of_streams =
            [self.heads.streams.first(store, u64::MAX)?, self.heads.stream_requests.first(store, u64::MAX)?];
        let streams_due = of_streams.iter().flatten().filter_map(|(key, _)| keys::number_in(key));
        Ok(Upkeep {
            streams_due: streams_due.min().map(Timestamp),
            expires_at: page.and_then(|(key, _)| keys::number_in(&key)).map(Timestamp),
            has_other_work: matches!(self.term, Some((_, Indexed::Below(_))))
                || self.heads.garbage.first(store, u64::MAX)?.is_some(),
        })
    }

    /// A key before which the index of expiry has no page.
    pub fn expiry_head(&self) -> &Bytes {
        self.heads.expiry.key()
    }

    /// A state machine of the same partition and version for [dry runs](Self::dry_run), which must not change the
    /// caches of this one.
    #[must_use]
    pub fn for_dry_runs(&self) -> Self {
        Self { term: self.term, ..Self::new(self.partition, self.partitions) }
    }

    /// Decodes a record's payload.
    pub fn decode(lsn: Lsn, payload: Bytes) -> Result<proto::Batch, ApplyError> {
        decode_record(payload).map_err(|source| ApplyError::Decode { lsn, source })
    }

    /// Applies one committed record to `store`.
    pub fn apply(&mut self, store: &mut dyn Store, lsn: Lsn, batch: proto::Batch) -> Result<Applied, ApplyError> {
        let failed = |source| ApplyError::Store { lsn, source };
        let reads = &Reads::default();
        let store = &mut Counting { store, reads };
        let mut transaction = self.begin(store, reads, lsn, &batch).map_err(failed)?;
        let is_bounded = transaction.has(Feature::BoundedRecords);
        // In the lineage, an announcement counts for its whole record, and thus also for the commands before it.
        if batch.commands.iter().any(|command| matches!(command.kind, Some(Kind::AnnounceLeader(_)))) {
            transaction.term.announced_at = transaction.at;
        }
        let mut replies = Vec::with_capacity(batch.commands.len());
        for command in batch.commands {
            if let Some(Kind::AnnounceLeader(announce)) = &command.kind
                && announce.state_machine_version > VERSION
            {
                return Err(ApplyError::Version { lsn, wanted: announce.state_machine_version });
            }
            let reply = transaction
                .command(command)
                .and_then(|reply| transaction.deliver_local().map(|()| reply))
                .map_err(failed)?;
            replies.push(reply);
        }
        let expired = transaction.do_upkeep().map_err(failed)?;
        transaction.deliver_local().map_err(failed)?;
        debug_assert!(!is_bounded || !reads.has_value.get(), "record {lsn} has read a value that it only refers to");
        let known = (transaction.term, transaction.indexed);
        let actions = transaction.actions;
        self.term = Some(known);
        Ok(Applied { actions, replies, expired })
    }

    /// Changes rows outside of the log, as if at the end of the applied record `lsn`. Only a [salvage](crate::salvage)
    /// may do that. The actions are dropped, because the next leader derives them from the rows.
    pub(crate) fn amend(
        &mut self,
        store: &mut dyn Store,
        lsn: Lsn,
        at: Timestamp,
        change: impl FnOnce(&mut Transaction<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.outside_of_log(store, lsn, at, |transaction| {
            // Start above all indexes that the record has used, so that other partitions accept the new messages.
            transaction.next_index = 1 << 31;
            change(transaction)?;
            transaction.deliver_local()
        })
    }

    /// Passes the transaction of an empty record to `work`.
    pub(crate) fn outside_of_log<T>(
        &mut self,
        store: &mut dyn Store,
        lsn: Lsn,
        at: Timestamp,
        work: impl FnOnce(&mut Transaction<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let batch = proto::Batch { at: at.0, ..proto::Batch::default() };
        let reads = Reads::default();
        work(&mut self.begin(store, &reads, lsn, &batch)?)
    }

    fn begin<'a>(
        &'a mut self,
        store: &'a mut dyn Store,
        reads: &'a Reads,
        lsn: Lsn,
        batch: &proto::Batch,
    ) -> Result<Transaction<'a>, StoreError> {
        let (term, indexed) = match self.term {
            Some(known) => known,
            None => (lineage::read_term(store)?, Indexed::read(store)?),
        };
        Ok(Transaction {
            partition: self.partition,
            partitions: self.partitions,
            term,
            indexed,
            waits: &mut self.waits,
            heads: &mut self.heads,
            decoded: &mut self.decoded,
            store,
            reads,
            allowance: Allowance::default(),
            journal_rows_left: JOURNAL_ROWS_MAX,
            has_exceeded: false,
            lsn,
            at: Timestamp(batch.at),
            expiry: batch.expiry.map(Timestamp),
            latest: batch.latest.map(Timestamp),
            next_index: 0,
            is_traced: batch.is_traced,
            span: 0,
            state_limits: proto::StateLimits::default(),
            state_excess: None,
            actions: Vec::with_capacity(batch.commands.len() * 2),
            reported: RefCell::default(),
            local: VecDeque::new(),
        })
    }
}

/// A message to an invocation of the same partition.
pub(crate) struct LocalMessage {
    pub(crate) kind: proto::message::Kind,
    /// For a call with a large input: the shared value that was cut out of the input.
    pub(crate) shared_input: Option<Box<proto::SharedValue>>,
}

/// The state of applying one record. The other modules implement the commands as methods of this type.
pub(crate) struct Transaction<'a> {
    pub(crate) partition: PartitionId,
    pub(crate) partitions: u16,
    pub(crate) term: Term,
    pub(crate) indexed: Indexed,
    pub(crate) waits: &'a mut Waits,
    pub(crate) heads: &'a mut Heads,
    pub(crate) decoded: &'a mut DecodedRows,
    pub(crate) store: &'a mut dyn Store,
    /// Counts the reads from `store`.
    pub(crate) reads: &'a Reads,
    pub(crate) allowance: Allowance,
    /// The part of [`JOURNAL_ROWS_MAX`] that the commands have not used yet.
    journal_rows_left: usize,
    /// Whether a restart has exceeded [`JOURNAL_ROWS_MAX`]. Only one restart in a record may do so.
    has_exceeded: bool,
    pub(crate) lsn: Lsn,
    pub(crate) at: Timestamp,
    expiry: Option<Timestamp>,
    latest: Option<Timestamp>,
    next_index: u32,
    /// Whether the leader that proposed the record exports spans.
    pub(crate) is_traced: bool,
    /// The span of the attempt whose effects are being applied, or 0 without tracing.
    pub(crate) span: u64,
    /// The limits for the state that the attempt can change.
    pub(crate) state_limits: proto::StateLimits,
    /// Set if the handler's last command was refused because of the size limit: the size that the state would have had.
    pub(crate) state_excess: Option<u64>,
    pub(crate) reported: RefCell<Reported>,
    pub(crate) actions: Vec<Action>,
    /// Messages to this partition. They are delivered after the command that sent them, so that no
    /// command sees the partial effects of another.
    pub(crate) local: VecDeque<LocalMessage>,
}

impl Transaction<'_> {
    fn command(&mut self, mut command: proto::Command) -> Result<Reply, StoreError> {
        if let Some(old) = OldVersion::of(self.term)
            && let Some(kind) = &mut command.kind
            && let Some(reply) = old.restrict(kind)
        {
            return Ok(reply);
        }
        match command.kind {
            Some(Kind::Invoke(invoke)) => return self.invoke(invoke),
            Some(Kind::Operate(operate)) => return self.operate(operate),
            Some(Kind::Move(order)) => return self.move_to(order).map(Reply::OperateOutcome),
            Some(Kind::MutateEntry(change)) => {
                return self.mutate_entry(*change).map(Reply::OperateOutcome);
            }
            Some(Kind::RestartAsNew(restart)) => return self.restart_as_new(restart),
            Some(Kind::ChangeSchedule(change)) => return self.change_schedule(*change).map(Reply::ScheduleOutcome),
            Some(Kind::ChangeStream(change)) => {
                return Ok(Reply::Stream(Box::new(self.change_stream(*change)?)));
            }
            Some(Kind::StepSchedule(step)) => self.step_schedule(*step)?,
            Some(Kind::ChangeInstances(change)) => self.change_instances(*change)?,
            Some(Kind::AttemptEffects(effects)) => self.attempt_effects(effects)?,
            Some(Kind::FireTimer(fire)) => self.fire_timer(&fire.key)?,
            Some(Kind::Signal(signal)) => self.signal(signal)?,
            Some(Kind::Delivery(delivery)) => self.delivery(delivery)?,
            Some(Kind::OutboxAcked(acked)) => self.outbox_acked(&acked)?,
            Some(Kind::Pause(pause)) => self.pause_by(pause)?,
            Some(Kind::Fail(fail)) => self.fail_by(fail)?,
            Some(Kind::Defer(defer)) => self.defer(*defer)?,
            Some(Kind::Cleanup(cleanup)) => self.clean_up(&cleanup)?,
            Some(Kind::ExpireState(expire)) => self.expire_state(&expire)?,
            Some(Kind::MutateState(mutation)) => self.mutate_state(mutation)?,
            Some(Kind::Import(import)) => self.import(import)?,
            Some(Kind::RecordEvent(record)) => self.record_event(record)?,
            Some(Kind::PauseQueue(pause)) => self.pause_queue(&pause),
            Some(Kind::AnnounceLeader(announce)) => self.announce(&announce)?,
            None => {}
        }
        Ok(Reply::None)
    }

    fn announce(&mut self, announce: &proto::AnnounceLeader) -> Result<(), StoreError> {
        if let Some(term) = self.term.after(announce) {
            self.term = term;
            self.store.put(keys::table_start(Table::Term), term.to_bytes());
        }
        self.extend_lineage()?;
        self.begin_names()?;
        self.begin_failures()?;
        self.begin_index()
    }

    fn extend_lineage(&mut self) -> Result<(), StoreError> {
        if !self.has(Feature::Lineage) {
            return Ok(());
        }
        lineage::extend(self.store, self.lsn, self.at)
    }

    /// Whether the announced version of the state machine has `feature`. A feature up to [`Feature::FLOOR`] is missing
    /// only while an old log is [replayed](crate::legacy).
    pub(crate) fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.term.version)
    }

    /// Calls `work` with the budget of journal rows that this record has left. `work` subtracts the rows that it uses.
    pub(crate) fn with_journal_rows<T>(&mut self, work: impl FnOnce(&mut Self, &mut usize) -> T) -> T {
        if !self.has(Feature::BoundedRecords) {
            return work(self, &mut { usize::MAX });
        }
        let mut rows = std::mem::take(&mut self.journal_rows_left);
        let result = work(self, &mut rows);
        self.journal_rows_left = rows;
        result
    }

    /// Takes `rows` rows from the budget for work that cannot be divided among records. Returns `false` if the work
    /// must wait for a later record. The first claim that exceeds the budget succeeds, or such work could never be
    /// done.
    pub(crate) fn claim_journal_rows(&mut self, rows: usize) -> bool {
        let fits = self.with_journal_rows(|_, left| {
            let fits = rows <= *left;
            *left = left.saturating_sub(rows);
            fits
        });
        fits || !std::mem::replace(&mut self.has_exceeded, true)
    }

    /// The time to compare with the end of a retention, to decide whether something has expired. It is `at`, or an
    /// earlier time while the clock is in doubt, so that a wrong clock deletes nothing early.
    pub(crate) fn expiry_cutoff(&self) -> Timestamp {
        if !self.has(Feature::WrongClocks) {
            return self.at;
        }
        self.expiry.unwrap_or(self.at)
    }

    /// While the clock is in doubt, a time after `at` from which the retention of new data is counted. `None` if the
    /// retention starts `at` the time of the record.
    pub(crate) fn retention_start(&self) -> Option<Timestamp> {
        if !self.has(Feature::WrongClocks) {
            return None;
        }
        self.latest
    }

    /// Returns the LSN of this record and a new index within it. The pair is unique in this partition, but a recovery
    /// of the log can reuse the pairs of discarded records.
    pub(crate) fn unique(&mut self) -> (Lsn, u32) {
        let index = self.next_index;
        self.next_index += 1;
        (self.lsn, index)
    }

    /// Returns the incarnation for a new invocation: a number that distinguishes it from earlier ones with the same id.
    ///
    /// Incarnations increase with the records, and are not reused even after a recovery of the log. Otherwise the
    /// result for a lost invocation could reach its successor with the same id.
    pub(crate) fn incarnation(&mut self) -> u64 {
        let (lsn, _) = self.unique();
        self.term.incarnation(lsn)
    }
}
