//! Schedules, which create invocations at recurring times.
//!
//! A schedule belongs to the partition of its name. Only the leader evaluates expressions and time zones. When the
//! timer of the schedule is due, the leader computes the next times and proposes a `StepSchedule`. That command moves
//! the schedule forward and creates the invocation. Start at [`Transaction::step_schedule`].
//!
//! The *nominal time* of a run is the time for which it is scheduled, although it may start later. A *backfill* runs
//! past nominal times on request. The module `history` keeps the latest runs.
//!
//! **Invariant:** `done_until` only increases while a schedule runs, and a step applies only to the position that its
//! leader has read. Therefore each nominal time runs at most once. The exception is a step that rewinds the schedule
//! after a clock was corrected. The id of the run then prevents a repetition.

mod history;

use abide_service_protocol::RawEntry;
use abide_types::{Feature, InvocationId, PartitionKey, Timestamp};
use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use crate::action::{Action, ScheduleOutcome};
use crate::apply::Transaction;
use crate::keys::{self, TimerKey, TimerKind};
use crate::proto::change_schedule::Change;
use crate::proto::{self, Backfill, Operation, Overlap, Schedule, ScheduleRun, SkipReason, StepSchedule};
use crate::store::{StoreError, decode_row};

/// The most backfills that can wait behind the running one. They are stored in the row of the schedule.
const QUEUED_BACKFILLS_MAX: usize = 100;

/// The id of the schedule with this name. Its partition key determines the partition.
pub fn schedule_id(name: &str) -> InvocationId {
    let digest = Sha256::new().chain_update(b"schedule,").chain_update(name);
    let digest: [u8; 32] = digest.finalize().into();
    let mut uuid = [0; 16];
    uuid.copy_from_slice(&digest[..16]);
    InvocationId::new(PartitionKey::of_key(name), uuid)
}

/// The header that tells a run for which time it was started. In a backfill, that time can be months ago.
const TIME_HEADER: &str = "x-abide-scheduled-at";

impl proto::ScheduleDefinition {
    /// Returns the headers for a run: those of the schedule, and one with the nominal `time` if that is given.
    pub fn headers_of_run(&self, time: Option<String>) -> Vec<(String, String)> {
        let is_replaced = |name: &str| time.is_some() && name.eq_ignore_ascii_case(TIME_HEADER);
        let own = self.headers.iter().filter(|header| !is_replaced(&header.key));
        let mut headers: Vec<_> = own.map(|header| (header.key.clone(), header.value.clone())).collect();
        headers.extend(time.map(|time| (TIME_HEADER.to_owned(), time)));
        headers
    }
}

impl Transaction<'_> {
    /// Applies a change by a client.
    pub(crate) fn change_schedule(&mut self, change: proto::ChangeSchedule) -> Result<ScheduleOutcome, StoreError> {
        let id = schedule_id(&change.name);
        let existing = self.load_schedule(&id)?;
        let version = existing.as_ref().map_or(0, |schedule| schedule.version);
        if let Some(schedule) = &existing
            && !change.request_id.is_empty()
            && schedule.request_id == change.request_id
        {
            return Ok(ScheduleOutcome::Done);
        }
        if change.expected_version.is_some_and(|expected| expected != version) {
            return Ok(ScheduleOutcome::Conflict(version));
        }
        let schedule = match (existing, &change.change) {
            (Some(schedule), Some(_)) => schedule,
            (None, Some(Change::Put(_))) => {
                Schedule { name: change.name.clone(), created_at: self.at.0, ..Default::default() }
            }
            _ => return Ok(ScheduleOutcome::NotFound),
        };
        if matches!(change.change, Some(Change::Backfill(_))) && schedule.queued_backfills.len() >= QUEUED_BACKFILLS_MAX
        {
            return Ok(ScheduleOutcome::Busy);
        }
        self.apply_change(&id, schedule, change);
        Ok(ScheduleOutcome::Done)
    }

    fn apply_change(&mut self, id: &InvocationId, mut schedule: Schedule, change: proto::ChangeSchedule) {
        match change.change {
            Some(Change::Put(definition)) => {
                schedule.done_until = self.done_before_change(&schedule);
                schedule.definition = Some(definition);
                schedule.problem.clear();
            }
            Some(Change::Pause(note)) => {
                schedule.paused = true;
                schedule.note = note;
                schedule.queued = 0;
            }
            Some(Change::Resume(_)) if schedule.paused => {
                schedule.paused = false;
                schedule.note.clear();
                schedule.done_until = self.at.0;
            }
            Some(Change::Backfill(wanted)) if !self.has(Feature::BackfillQueue) => {
                // The rest of an earlier backfill is dropped, except for the run that has started.
                let running = schedule.backfill.map_or(0, |backfill| backfill.running);
                schedule.backfill = Some(Backfill { running, ..wanted });
            }
            Some(Change::Backfill(wanted)) if schedule.backfill.is_some() => {
                schedule.queued_backfills.push(Backfill { running: 0, ..wanted });
            }
            Some(Change::Backfill(wanted)) => schedule.backfill = Some(Backfill { running: 0, ..wanted }),
            Some(Change::Resume(_)) | None => return,
            Some(Change::Delete(_)) => {
                self.disarm_schedule(id, &mut schedule);
                self.store.delete(keys::schedule(id));
                return;
            }
        }
        schedule.version += 1;
        schedule.request_id = change.request_id;
        schedule.modified_at = self.at.0;
        schedule.next = 0;
        // Only the leader can compute the next time.
        let due = if schedule.paused { 0 } else { self.at.0 };
        self.arm_schedule(id, &mut schedule, due);
        self.save_schedule(id, &schedule);
    }

    /// Returns the `done_until` for a schedule whose definition is replaced. A time that is due and has not run yet
    /// stays after it. That time is therefore not lost if the new definition contains it too.
    fn done_before_change(&self, schedule: &Schedule) -> u64 {
        match (schedule.due, schedule.next) {
            // The schedule has no timer, because it is paused, has ended or is new.
            (0, _) => self.at.0,
            (_, 0) => schedule.done_until,
            (_, next) => self.at.0.min(next - 1).max(schedule.done_until),
        }
    }

    /// Applies what the leader has computed, if the schedule has not changed since.
    pub(crate) fn step_schedule(&mut self, step: StepSchedule) -> Result<(), StoreError> {
        let Some(id) = InvocationId::from_bytes(&step.id) else {
            return Ok(());
        };
        let Some(mut schedule) = self.load_schedule(&id)? else {
            return Ok(());
        };
        if schedule.position != step.position || schedule.paused {
            return Ok(());
        }
        if step.rewinds {
            schedule.rewind(step.done_until);
        }
        schedule.done_until = step.done_until.max(schedule.done_until);
        schedule.problem = step.problem;
        match step.run {
            // A schedule that has ended starts no regular run. It still gets steps for its backfills.
            _ if schedule.has_ended() => {}
            Some(run) => self.run_schedule(&id, &mut schedule, step.nominal, run),
            None if step.nominal > 0 => {
                schedule.skip(step.nominal, step.done_until, SkipReason::Missed);
            }
            None => {}
        }
        if let Some(backfill) = step.backfill {
            self.continue_backfill(&id, &mut schedule, backfill);
        }
        let ended = schedule.has_ended();
        schedule.next = if ended { 0 } else { step.next };
        if ended {
            schedule.queued = 0;
        }
        let mut backfill_waits = schedule.backfill.is_some_and(|backfill| backfill.running == 0);
        if !self.has(Feature::BackfillQueue) {
            backfill_waits = false;
        }
        let due = match (backfill_waits, schedule.problem.is_empty()) {
            (true, true) => self.at.0,
            (false, _) if ended => 0,
            _ => step.due,
        };
        self.arm_schedule(&id, &mut schedule, due);
        self.save_schedule(&id, &schedule);
        Ok(())
    }

    /// Starts a regular run, if the overlap policy allows it.
    fn run_schedule(&mut self, id: &InvocationId, schedule: &mut Schedule, nominal: u64, run: proto::ScheduledRun) {
        if !self.may_start(schedule, nominal) {
            return;
        }
        self.start_run(id, schedule, nominal, run, false);
        if schedule.queued == nominal {
            schedule.queued = 0;
        }
        schedule.runs += 1;
    }

    /// Starts the next run of the current backfill. If it has no run left, the next queued backfill takes its place.
    fn continue_backfill(&mut self, id: &InvocationId, schedule: &mut Schedule, step: proto::BackfillStep) {
        match (schedule.backfill.as_mut(), step.run) {
            (Some(backfill), Some(run)) => {
                backfill.done_until = step.nominal;
                backfill.running = step.nominal;
                self.start_run(id, schedule, step.nominal, run, true);
            }
            _ if schedule.queued_backfills.is_empty() => schedule.backfill = None,
            _ => schedule.backfill = Some(schedule.queued_backfills.remove(0)),
        }
    }

    fn start_run(
        &mut self,
        id: &InvocationId,
        schedule: &mut Schedule,
        nominal: u64,
        run: proto::ScheduledRun,
        is_backfill: bool,
    ) {
        let Some(invocation) = InvocationId::from_bytes(&run.id) else {
            return;
        };
        let definition = schedule.definition.clone().unwrap_or_default();
        let time = Some(run.time).filter(|time| !time.is_empty());
        let headers = definition.headers_of_run(time);
        let invoke = proto::Invoke {
            id: run.id.clone(),
            target: run.target,
            input: RawEntry::input(headers, definition.payload).payload,
            idempotency_key: run.idempotency_key,
            completion_retention_ms: run.completion_retention_ms,
            journal_retention_ms: run.journal_retention_ms,
            failure_retention_ms: self.failure_retention(run.failure_retention_ms),
            sink: Some(proto::Sink {
                invocation: Bytes::from(id),
                kind: proto::SinkKind::Schedule as i32,
                incarnation: nominal,
                ..Default::default()
            }),
            ..Default::default()
        };
        self.send(&invocation, proto::message::Kind::Invoke(invoke));
        schedule.remember(ScheduleRun {
            nominal,
            started_at: self.at.0,
            invocation: run.id,
            running: true,
            is_backfill,
            ..Default::default()
        });
    }

    /// Returns whether the run for `nominal` may start now. If the previous run has not ended, applies the overlap
    /// policy, which can cancel that run, or queue or skip the new one.
    fn may_start(&mut self, schedule: &mut Schedule, nominal: u64) -> bool {
        let last = schedule.last_run().filter(|last| last.running);
        let Some(previous) = last.and_then(|last| InvocationId::from_bytes(&last.invocation)) else {
            return true;
        };
        let definition = schedule.definition.as_ref();
        match definition.map_or(Overlap::Skip, proto::ScheduleDefinition::overlap) {
            Overlap::Allow => true,
            Overlap::CancelPrevious => {
                let cancel = proto::Operate {
                    id: Bytes::from(previous),
                    operation: Operation::Cancel as i32,
                    // An operator may have cancelled the run already. A bulk cancellation lets it finish its
                    // compensation.
                    is_bulk: true,
                    ..Default::default()
                };
                self.send(&previous, proto::message::Kind::Operate(cancel));
                true
            }
            Overlap::QueueOne if schedule.queued == 0 => {
                schedule.queued = nominal;
                false
            }
            Overlap::Skip | Overlap::QueueOne => {
                schedule.skip(nominal, nominal, SkipReason::StillRunning);
                false
            }
        }
    }

    /// The id of the schedule that sends this request, if it starts a workflow. Only the id of a workflow's run can be
    /// the same for two schedules, because it lacks their names.
    pub(crate) fn schedule_of_workflow(&self, invoke: &proto::Invoke) -> Option<Bytes> {
        if !self.has(Feature::OwnedRuns) {
            return None;
        }
        let sink = invoke.sink.as_ref().filter(|sink| sink.kind() == proto::SinkKind::Schedule)?;
        let is_run = invoke.target.as_ref()?.handler_kind() == proto::HandlerKind::Run;
        is_run.then(|| sink.invocation.clone())
    }

    /// Tells a schedule that its input has not run, because another schedule has started the workflow.
    pub(crate) fn report_taken_run(&mut self, sink: proto::Sink) -> Result<(), StoreError> {
        let Some(schedule) = InvocationId::from_bytes(&sink.invocation) else {
            return Ok(());
        };
        self.send_response(&schedule, proto::Response { sink: Some(sink), is_taken: true, ..Default::default() })
    }

    /// Records the end of a run. If a queued run or a backfill waits for that, makes the timer of the schedule due now.
    pub(crate) fn scheduled_run_ended(
        &mut self,
        id: &InvocationId,
        nominal: u64,
        outcome: Option<proto::Outcome>,
        is_taken: bool,
    ) -> Result<(), StoreError> {
        let Some(mut schedule) = self.load_schedule(id)? else {
            return Ok(());
        };
        let failure = match outcome.and_then(|outcome| outcome.outcome) {
            Some(proto::outcome::Outcome::Failure(failure)) => Some(failure),
            _ => None,
        };
        if is_taken {
            schedule.lose_run(nominal);
        } else {
            schedule.end_run(nominal, failure);
        }
        let mut waits = schedule.queued > 0;
        if let Some(backfill) = &mut schedule.backfill
            && backfill.running == nominal
        {
            backfill.running = 0;
            waits = true;
        }
        if waits && !schedule.paused {
            let now = self.at.0;
            self.arm_schedule(id, &mut schedule, now);
        }
        self.save_schedule(id, &schedule);
        Ok(())
    }

    /// Replaces the timer of the schedule by one for `due`, or by none if that is 0. Also changes the position, so that
    /// steps computed earlier no longer apply.
    fn arm_schedule(&mut self, id: &InvocationId, schedule: &mut Schedule, due: u64) {
        self.disarm_schedule(id, schedule);
        schedule.position = self.incarnation();
        schedule.due = due;
        if due > 0 {
            let key = keys::timer(&timer(id, due));
            self.store.put(key.clone(), Bytes::new());
            let due = Timestamp(due);
            self.actions.push(Action::ArmTimer { key, due });
        }
    }

    fn disarm_schedule(&mut self, id: &InvocationId, schedule: &mut Schedule) {
        if schedule.due > 0 {
            self.disarm_timer(&timer(id, schedule.due));
            schedule.due = 0;
        }
    }

    fn load_schedule(&self, id: &InvocationId) -> Result<Option<Schedule>, StoreError> {
        let row = self.store.get(&keys::schedule(id))?;
        row.map(|row| decode_row("decode schedule", id, row)).transpose()
    }

    fn save_schedule(&mut self, id: &InvocationId, schedule: &Schedule) {
        self.store.put(keys::schedule(id), schedule.encode_to_vec().into());
    }
}

fn timer(id: &InvocationId, due: u64) -> TimerKey {
    TimerKey { due: Timestamp(due), kind: TimerKind::Schedule, invocation: *id, completion_id: 0 }
}
