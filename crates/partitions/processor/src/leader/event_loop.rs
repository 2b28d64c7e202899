//! The loop of a leader.
//!
//! Each pass applies the committed records, runs the parts whose [`Deadline`] is due, appends the new commands to the
//! log, and waits for the next event or deadline. Start at [`Leader::run`].

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_invoker::Term;
use abide_invoker::api::Effects;
use abide_log::SegmentWriter;
use abide_partition_client::protocol::Response;
use abide_partition_store::PartitionStore;
use abide_scheduler::{Blocked, CommitPath};
use abide_schema::Schema;
use abide_state_machine::StateMachine;
use abide_state_machine::proto::command::Kind;
use abide_types::{Epoch, Feature, Lsn};
use tokio::sync::mpsc;

use super::actions;
use super::attempts::{effects, grants, orphans, start};
use super::clients::status_index::Known;
use super::clients::{replies, requests};
use super::deadlines::Deadline;
use super::full_disk;
use super::invariants::Invariants;
use super::maintenance::Maintenance;
use super::metadata::{AppliedMetadata, announce};
use super::partition::Partition;
use super::parts::Parts;
use super::proposals::Callback;
use super::time::jumps::Jumps;
use super::time::lost_headers::LostHeaders;
use super::time::rewind::Rewind;
use crate::error::PartitionError;
use crate::event::{Event, Incoming, Notice};
use crate::node::context::Context;
use crate::read_ahead::PagesAhead;
use crate::reporting::status::{PartitionLoad, PartitionRole, Throughput};
use crate::store_writes;

/// The pause between two passes of the loop if there is no deadline.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The pause between two counts of the waiting invocations. Counting is not done in each pass, because it visits every
/// lane.
const RECOUNT_AFTER: Duration = Duration::from_secs(1);

/// Why a leader stopped leading.
#[derive(Debug)]
pub(crate) enum StepDown {
    /// Another leader has fenced the log.
    Deposed,
    /// The partition table has a higher epoch, or the node stops.
    Reassigned,
}

/// A log that was taken over for one epoch.
pub(crate) struct Leadership {
    pub(crate) epoch: Epoch,
    pub(crate) log: SegmentWriter,
    /// The LSN of the first record that the log's chain still covers.
    pub(crate) first: Lsn,
    /// When the takeover began.
    pub(crate) begun: Instant,
}

/// The leader of one partition for one epoch.
pub(crate) struct Leader<'a> {
    partition: Partition<'a>,
    parts: Parts<'a>,
    machine: StateMachine,
    pages: PagesAhead,
    metadata: AppliedMetadata,
    maintenance: Maintenance<'a>,
    rewind: Rewind,
    lost_headers: LostHeaders,
    jumps: Jumps,
    /// Whether the announcement of this leader is applied. Until then, the leader accepts no events or effects and
    /// performs no actions.
    active: bool,
    begun: Instant,
    incoming: &'a mut Incoming,
    effects: mpsc::Receiver<Effects>,
    effects_sender: mpsc::Sender<Effects>,
    /// Whether an event has the next turn, because the last input came from an attempt. The two kinds of input
    /// alternate.
    events_next: bool,
    /// Whether timers come before events and effects when the full queue of commands has room again.
    timers_next: bool,
    /// When to count the waiting invocations again, and the last count for each reason to wait.
    blocked: (Instant, [u64; Blocked::ALL.len()]),
    log: SegmentWriter,
    invariants: Option<Box<Invariants>>,
    /// Takes the running attempts when this leader ends.
    term: Option<Term>,
}

impl Drop for Leader<'_> {
    /// A leader is cancelled when its partition leaves the node, or the node stops.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.abandon_attempts();
        }
    }
}

impl<'a> Leader<'a> {
    /// Creates the leader. `store` must contain everything that was committed before the term.
    pub(crate) fn new(
        context: &'a Arc<Context>,
        store: &'a mut PartitionStore,
        incoming: &'a mut Incoming,
        leadership: Leadership,
    ) -> Self {
        let (effects_sender, effects) = mpsc::channel(context.options.effects_max);
        let partition = Partition::new(context, leadership.epoch, store);
        Self {
            machine: StateMachine::new(partition.id, context.partitions),
            pages: PagesAhead::default(),
            metadata: AppliedMetadata::default(),
            maintenance: Maintenance::new(context, leadership.first),
            rewind: Rewind::new(),
            lost_headers: LostHeaders::default(),
            jumps: Jumps::default(),
            parts: Parts::new(&partition),
            term: context.invoker.orphans().map(|orphans| orphans.begin_term(partition.id, partition.epoch)),
            partition,
            active: false,
            begun: leadership.begun,
            incoming,
            effects,
            effects_sender,
            events_next: false,
            timers_next: true,
            blocked: (leadership.begun, [0; _]),
            log: leadership.log,
            invariants: Invariants::if_checked(),
        }
    }

    /// Leads the partition until this leader is deposed or reassigned, and returns which of the two happened.
    pub(crate) async fn run(mut self) -> Result<StepDown, PartitionError> {
        announce(&self.partition.context.view(), &mut self.partition);
        let end = self.lead().await;
        if matches!(end, Ok(StepDown::Reassigned)) && self.partition.proposals.lazy_until().is_some() {
            // Append the lazy commands, so that the successor finds them unless it has already fenced the log.
            self.partition.proposals.flush();
            self.append();
        }
        if end.is_err() {
            // A record may be half applied, so the journals do not show where the tails begin.
            self.term = None;
        }
        self.abandon_attempts();
        self.parts.waiters.dismiss();
        self.partition.proposals.dismiss();
        end
    }

    /// Leaves the running attempts to the node, which keeps their results for the next leader.
    fn abandon_attempts(&mut self) {
        if let Some(term) = self.term.take() {
            let effects = std::mem::replace(&mut self.effects, mpsc::channel(1).1);
            term.end(orphans::abandon(&self.partition, &mut self.parts.attempts), effects);
        }
    }

    async fn lead(&mut self) -> Result<StepDown, PartitionError> {
        let mut views = self.partition.context.views.clone();
        let mut peers = self.partition.context.fabric.peers();
        let mut schemas = self.partition.context.schema.clone();
        views.mark_changed();
        schemas.mark_changed();
        loop {
            // Borrow the view only after a change, because borrowing takes a lock that all leaders share.
            if views.has_changed().unwrap_or(true)
                && let Some(entry) =
                    self.metadata.update(&views.borrow_and_update(), &mut self.partition, &mut self.parts)?
            {
                self.maintenance.set_replicas(&Vec::from_iter(entry.holders()));
                if self.partition.epoch < entry.epoch {
                    return Ok(StepDown::Reassigned);
                }
            }
            if self.log.receive().is_err() {
                return Ok(StepDown::Deposed);
            }
            self.partition.proposals.lacks_space = self.log.sequencer().lacks_space();
            let was_active = self.active;
            self.apply_committed()?;
            if self.active && !was_active {
                // Boxed, because it runs only once.
                Box::pin(orphans::adopt(&mut self.partition, &mut self.parts.attempts, &self.effects_sender)).await?;
            }
            store_writes::maintain(self.partition.store).await?;
            let wake_at = if self.active {
                self.work()?;
                self.partition.deadlines.next()
            } else {
                self.append();
                self.log.next_wake()
            };
            let wake_at = wake_at.unwrap_or_else(|| abide_clock::now() + PAUSE_MAX);
            let takes_in = self.active && self.partition.proposals.has_room();
            let takes_events = self.active && self.partition.proposals.has_room_to_delete();
            let has_routes =
                self.parts.attempts.scheduler.has_subjects() && Feature::Routes.is_in(self.partition.version);
            tokio::select! {
                biased;
                () = self.log.changed() => {}
                // An error means that the node stops.
                changed = views.changed() => match changed {
                    Ok(()) => views.mark_changed(),
                    Err(_) => return Ok(StepDown::Reassigned),
                },
                Ok(()) = schemas.changed(), if has_routes => self.on_schema(&schemas.borrow_and_update()),
                Ok(()) = peers.changed() => self.log.follow_connections(),
                Some((request, responder)) = self.incoming.snapshot_requests.recv(), if self.active => {
                    self.maintenance.on_request(request, responder, &mut self.partition, self.log.sequencer_mut());
                    // The request may have asked to hold the partition for a backup.
                    self.partition.deadlines.touch(Deadline::Backup);
                }
                () = poll_fn(|cx| self.parts.slots.poll(cx)) => self.partition.deadlines.touch(Deadline::Attempts),
                () = poll_fn(|cx| self.parts.attempts.runners.poll(cx)) => {
                    self.partition.deadlines.touch(Deadline::Attempts);
                }
                () = poll_fn(|cx| self.parts.timers.poll_read(cx)) => {}
                () = poll_fn(|cx| self.pages.poll(cx)) => if self.maintenance.cleanup_awaits_read() {
                    self.partition.deadlines.touch(Deadline::Retention);
                },
                Some(outcome) = self.maintenance.next_outcome() => {
                    self.maintenance.on_outcome(outcome, &mut self.partition, self.log.sequencer_mut());
                }
                Some(notice) = self.incoming.notices.recv(), if self.active => {
                    self.on_notices(notice);
                    self.take_in().await?;
                }
                Some(effects) = self.effects.recv(), if takes_in && !self.is_turn_of_events() => {
                    self.on_effects(effects)?;
                    self.take_in().await?;
                }
                Some(event) = self.incoming.events.recv(), if takes_events => {
                    self.on_event(event)?;
                    self.take_in().await?;
                }
                () = abide_clock::sleep_until(wake_at) => {}
            }
        }
    }

    /// Handles waiting events and effects while the queue of commands has room. The two alternate, so that a partition
    /// with busy attempts still accepts calls.
    async fn take_in(&mut self) -> Result<(), PartitionError> {
        // Tokio runs a woken task next, so each input would get a pass of the loop, and perhaps a record. Other
        // attempts often have their effects ready too, because one read has brought them all.
        if self.parts.attempts.len() > 1 {
            tokio::task::yield_now().await;
        }
        while self.partition.proposals.has_room() {
            if !self.is_turn_of_events()
                && let Ok(effects) = self.effects.try_recv()
            {
                self.on_effects(effects)?;
            } else if let Ok(event) = self.incoming.events.try_recv() {
                self.on_event(event)?;
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Lets the invocations that a release has sent elsewhere leave the rule of their former deployment.
    fn on_schema(&mut self, schema: &Arc<Schema>) {
        self.parts.attempts.scheduler.set_schema(Arc::clone(schema));
        self.partition.deadlines.touch(Deadline::Attempts);
    }

    fn is_turn_of_events(&self) -> bool {
        self.events_next && !self.incoming.events.is_empty()
    }

    fn on_effects(&mut self, effects: Effects) -> Result<(), PartitionError> {
        self.events_next = true;
        Ok(effects::on_effects(&mut self.partition, &mut self.parts.attempts, effects)?)
    }

    fn on_event(&mut self, event: Event) -> Result<(), PartitionError> {
        self.events_next = false;
        let partition = &mut self.partition;
        let parts = &mut self.parts;
        match event {
            _ if partition.proposals.lacks_space && full_disk::adds_data(&event) => {
                event.refuse(Response::Overloaded);
            }
            Event::Request(request, responder) => {
                requests::on_request(partition, parts, &mut self.machine, request, responder)?;
            }
            Event::Deliveries(deliveries) => {
                parts.inbound.receive(deliveries, partition.store, &mut partition.proposals)?;
                partition.deadlines.touch(Deadline::Acknowledgements);
            }
            Event::DeliveryAcks(acks) => {
                parts.outbox.receive(&acks, &mut partition.proposals);
                partition.deadlines.touch(Deadline::Outbox);
            }
            Event::Attempts(question) => requests::describe_attempts(partition, &parts.attempts, question),
            Event::Heartbeats(question) => parts.registry.describe_heartbeats(partition.context.now(), question),
        }
        Ok(())
    }

    /// Handles the notice `first` and the notices that are already queued behind it.
    fn on_notices(&mut self, first: Notice) {
        let Parts { grants, attempts, waiters, .. } = &mut self.parts;
        let notices = &mut self.incoming.notices;
        let waiting = (0..notices.len()).map_while(|_| notices.try_recv().ok());
        for notice in std::iter::once(first).chain(waiting) {
            match notice {
                Notice::Progress(node, progress) => self.maintenance.on_progress(node, &progress),
                Notice::AskForStarts(ask) => grants.answer(&mut self.partition, &attempts.scheduler, ask),
                Notice::Departure(id) => {
                    if waiters.depart(&id) {
                        attempts.scheduler.depart(&id, abide_clock::now());
                        attempts.note_awaited(id, &mut self.partition.deadlines);
                    }
                }
                Notice::GrantStarts(answer) => {
                    grants.accept(&mut attempts.scheduler, &answer);
                    self.partition.deadlines.touch(Deadline::Attempts);
                    self.partition.deadlines.touch(Deadline::Keeper);
                }
            }
        }
    }

    /// Applies the records that are committed, answers their clients and acts on them.
    fn apply_committed(&mut self) -> Result<(), PartitionError> {
        let context = self.partition.context;
        let partition = self.partition.id;
        let metrics = &context.metrics;
        while let Some(record) = self.partition.proposals.pop_committed(self.log.sequencer().committed()) {
            let lsn = record.lsn;
            let begun = abide_clock::now();
            let waited = begun.saturating_duration_since(record.appended_at);
            metrics.committed(waited, &record.appended);
            self.parts.hot_spots.committed(waited);
            let is_full = !self.partition.proposals.has_room_to_delete();
            let replicas = self.log.sequencer().replicas();
            let path = CommitPath::to(replicas.filter_map(|(node, is_connected, ..)| is_connected.then_some(node)));
            self.parts.attempts.scheduler.on_commit(path, waited, is_full, begun);
            self.partition.deadlines.touch(Deadline::Attempts);
            self.rewind.on_record(&record.batch);
            self.lost_headers.on_record(&record.batch);
            PartitionError::check_sequence(self.partition.store.applied(), lsn)?;
            let applied = self.machine.apply(self.partition.store, lsn, record.batch)?;
            self.partition.store.set_applied(lsn);
            metrics.expired(applied.expired);
            metrics.took_to_apply(abide_clock::now() - begun);
            if let Some((keeper, leases)) = &mut self.parts.grants.keeper {
                keeper.confirm(record.appended_at);
                leases.on_commit(waited, self.machine.keeper_leases().into());
            }
            for (reply, callback) in applied.replies.into_iter().zip(record.callbacks) {
                replies::on_applied(&mut self.partition, &mut self.parts, reply, callback)?;
            }
            if self.active {
                for action in applied.actions {
                    metrics.acts(partition, &action);
                    actions::act(&mut self.partition, &mut self.parts, action);
                }
            } else {
                // The first record of a term is its announcement.
                self.activate(record.appended_at)?;
            }
            if self.maintenance.holds() {
                self.partition.deadlines.touch(Deadline::Backup);
            }
            metrics.applied(partition, lsn);
        }
        Ok(())
    }

    /// Begins to act as the leader, and loads the work that the former leader left. `appended` is the time at which
    /// this leader appended its announcement.
    fn activate(&mut self, appended: Instant) -> Result<(), PartitionError> {
        self.active = true;
        let partition = &mut self.partition;
        let parts = &mut self.parts;
        if partition.id == grants::KEEPER {
            parts.grants.become_keeper(self.machine.keeper_leases().into(), appended);
        }
        parts.load(partition)?;
        partition.context.statuses.report(partition.id, |status| {
            status.role = PartitionRole::Leader;
            status.epoch = partition.epoch;
            status.throughput = Throughput::default();
            status.tail = self.log.sequencer().next();
        });
        let took = abide_clock::now() - self.begun;
        partition.context.metrics.took_over(took, true);
        tracing::info!(partition = %partition.id, epoch = %partition.epoch, ?took, applied = %partition.store.applied(),
            invoked = parts.attempts.len(), "leads");
        for part in [Deadline::Attempts, Deadline::Outbox, Deadline::Acknowledgements] {
            partition.deadlines.touch(part);
        }
        let now = abide_clock::now();
        for part in Deadline::ALL {
            if self.partition.deadlines.get(part).is_none() {
                self.schedule(part, now);
            }
        }
        Ok(())
    }

    /// Runs the parts that are due, and appends their commands to the log.
    fn work(&mut self) -> Result<(), PartitionError> {
        let now = abide_clock::now();
        let partition = &mut self.partition;
        let parts = &mut self.parts;
        let time = partition.context.now();
        // If the time of day has jumped, the scheduler has to convert its dates to instants again.
        if self.jumps.has_jumped(now, time) {
            parts.attempts.scheduler.set_time(now, time);
            partition.deadlines.touch(Deadline::Attempts);
        }
        if !parts.attempts.scheduler.is_paused {
            self.lost_headers.run(partition.context, partition.store, &mut partition.proposals)?;
            self.rewind.run(partition.context, partition.store, &mut partition.proposals, time)?;
        }
        self.pages.refill(partition.store, &self.machine, time);
        self.schedule(Deadline::Timers, now);
        // Nearly every pass has records to send or replies of log servers to process, so this part always runs.
        self.partition.deadlines.touch(Deadline::Log);
        for part in Deadline::ALL {
            if self.partition.deadlines.is_due(part, now) {
                self.run_part(part, now)?;
                self.schedule(part, now);
            }
        }
        if let Some(mut invariants) = self.invariants.take() {
            let now = abide_clock::now();
            let needed = |part| self.next_work(part, now);
            invariants.check(&self.partition, &self.parts, &self.maintenance, self.log.sequencer(), needed)?;
            self.invariants = Some(invariants);
        }
        Ok(())
    }

    /// Does the work of a part that is due.
    fn run_part(&mut self, part: Deadline, now: Instant) -> Result<(), PartitionError> {
        let partition = &mut self.partition;
        let parts = &mut self.parts;
        let context = partition.context;
        match part {
            Deadline::Timers | Deadline::Leases if parts.attempts.scheduler.is_paused => {}
            Deadline::Timers => {
                let count = partition.timers_allowed();
                let proposals = &mut partition.proposals;
                parts.timers.fire_due(context, partition.store, &self.machine, proposals, count)?;
            }
            Deadline::Attempts => {
                let attempts = &mut parts.attempts;
                let slots = &mut parts.slots;
                let effects = &self.effects_sender;
                start::run(partition, attempts, slots, &parts.waiters, effects, now)?;
                self.schedule(Deadline::Keeper, now);
            }
            Deadline::Keeper => {
                parts.grants.ask(partition, &mut parts.attempts.scheduler);
                // The scheduler has a new deadline: the time at which the request counts as lost.
                self.schedule(Deadline::Attempts, now);
            }
            Deadline::Outbox => {
                parts.outbox.refill(partition.store)?;
                parts.outbox.send(partition, now)?;
            }
            Deadline::Acknowledgements => parts.inbound.send_acknowledgements(context, partition.id),
            Deadline::Waiters => {
                for id in parts.waiters.expire(now) {
                    parts.attempts.note_awaited(id, &mut partition.deadlines);
                }
            }
            Deadline::InstanceFollowers => parts.registry.changes.expire(now),
            Deadline::StreamReaders => parts.stream_readers.expire(partition, now),
            Deadline::Leases => {
                for removal in parts.registry.leases.expire(now) {
                    let command = Kind::ChangeInstances(Box::new(removal));
                    partition.proposals.propose(command, Callback::None);
                }
            }
            Deadline::StatusIndex => {
                context.metrics.counted(parts.index.step(partition.store, now)?);
                parts.index.answer_waiting(Known::of(&parts.attempts, partition.store, &mut self.machine)?, now);
            }
            Deadline::Retention => self.maintenance.clean_up(now, partition, &mut self.machine, &mut self.pages)?,
            Deadline::StateExpiry => self.maintenance.expire_state(now, partition)?,
            Deadline::Backup => self.maintenance.update_hold(now, partition),
            Deadline::SnapshotCheck => self.maintenance.snapshot_and_trim(now, partition, self.log.sequencer_mut())?,
            Deadline::Log => {
                let was_full = !partition.proposals.has_room();
                self.append();
                if was_full && self.partition.proposals.has_room() {
                    self.share_room(now)?;
                }
            }
        }
        Ok(())
    }

    /// Gives due timers every other turn when a full queue of commands has room again. Otherwise an overloaded
    /// partition would refill the queue with requests each time, and no timer would fire.
    fn share_room(&mut self, now: Instant) -> Result<(), PartitionError> {
        self.schedule(Deadline::Timers, now);
        if self.timers_next && self.partition.deadlines.is_due(Deadline::Timers, now) {
            self.run_part(Deadline::Timers, now)?;
            self.append();
            self.schedule(Deadline::Timers, now);
            self.timers_next = false;
        } else {
            self.timers_next = true;
        }
        Ok(())
    }

    /// Returns when a part next has work if no input arrives, or `None` if only input can give it work.
    fn next_work(&self, part: Deadline, now: Instant) -> Option<Instant> {
        let partition = &self.partition;
        let parts = &self.parts;
        match part {
            // A paused cluster ends no sleep, follows no schedule and removes no instance.
            Deadline::Timers | Deadline::Leases if parts.attempts.scheduler.is_paused => None,
            // Timers do not fire until appending the waiting commands makes room.
            Deadline::Timers if !partition.proposals.has_room() => None,
            // Only a limited number of timers can fire at once. Beyond that, a due timer waits until earlier firings
            // are applied, and needs no wake-up of its own.
            Deadline::Timers => {
                parts.timers.deadline(partition.context, now).filter(|at| now < *at || partition.timers_allowed() > 0)
            }
            Deadline::Attempts => parts.attempts.scheduler.next_wake(),
            Deadline::Keeper => parts.grants.next_request(&parts.attempts.scheduler, now),
            Deadline::Outbox => parts.outbox.next_resend(),
            Deadline::Acknowledgements => None,
            Deadline::Waiters => parts.waiters.next_expiry(),
            Deadline::InstanceFollowers => parts.registry.changes.next_expiry(),
            Deadline::StreamReaders => parts.stream_readers.next_expiry(),
            Deadline::Leases => parts.registry.leases.next_check(),
            Deadline::StatusIndex => parts.index.next_step(),
            Deadline::Retention => Some(self.maintenance.next_cleanup()),
            Deadline::StateExpiry => Some(self.maintenance.next_state_expiry()),
            Deadline::Backup => self.maintenance.hold_expiry(),
            Deadline::SnapshotCheck => Some(self.maintenance.next_snapshot_check()),
            Deadline::Log => {
                let wakes = [self.log.next_wake(), partition.proposals.due_at().filter(|_| !self.maintenance.holds())];
                wakes.into_iter().flatten().min()
            }
        }
    }

    fn schedule(&mut self, part: Deadline, now: Instant) {
        let at = self.next_work(part, now);
        self.partition.deadlines.set(part, at);
    }

    /// Appends the queued commands to the log and sends the log servers what they lack.
    fn append(&mut self) {
        self.report();
        if self.maintenance.holds() {
            // A backup holds the partition, so nothing is appended. Lazy commands need not wait beyond the hold.
            self.partition.proposals.flush();
        } else {
            let context = self.partition.context;
            let scheduler = &self.parts.attempts.scheduler;
            let clock = || context.times(scheduler.is_paused);
            self.partition.proposals.append(self.log.sequencer_mut(), clock);
        }
        self.log.send();
    }

    fn report(&mut self) {
        let now = abide_clock::now();
        let throughput = self.parts.hot_spots.finish(now);
        let partition = &self.partition;
        let parts = &self.parts;
        let scheduler = &parts.attempts.scheduler;
        let mut recounted = None;
        if self.blocked.0 <= now {
            recounted = Some((scheduler.backlogs(), parts.index.open_failures(partition.context.expiry())));
            self.blocked = (now + RECOUNT_AFTER, scheduler.waiting());
        }
        let (proposals, proposals_bytes, records) = partition.proposals.counts();
        let (outbox, outbox_sent) = parts.outbox.counts();
        let load = PartitionLoad {
            events: self.incoming.events.len(),
            effects: self.effects.len(),
            proposals,
            proposals_bytes,
            records,
            records_bytes: self.log.sequencer().uncommitted_bytes(),
            oldest_uncommitted: partition.proposals.oldest_in_flight(),
            backing_off: scheduler.retrying() as usize,
            on_disk: scheduler.on_disk() as usize,
            blocked: self.blocked.1,
            timers: parts.timers.len(),
            outbox,
            outbox_sent,
            expiry_lag: self.maintenance.expiry_lag(),
        };
        let snapshots = self.maintenance.snapshot_health(now, partition.context);
        let unreadable = parts.inbound.unreadable(partition.id).chain(parts.outbox.unreadable(partition.id));
        partition.context.statuses.report(partition.id, |status| {
            status.load = load;
            status.unreadable_messages = unreadable.collect();
            if let Some((backlogs, open_failures)) = recounted {
                status.backlogs = Arc::new(backlogs);
                status.open_failures = Arc::new(open_failures);
            }
            if let Some(throughput) = throughput {
                status.throughput = throughput;
            }
            status.applied = partition.store.applied();
            status.durable = partition.store.durable_applied();
            status.snapshot_lsn = self.maintenance.snapshot_lsn().unwrap_or_default();
            status.snapshots = snapshots;
            status.snapshot_bytes_set_aside = self.maintenance.snapshot_bytes_set_aside();
            status.tail = self.log.sequencer().next();
            let copies = self.log.sequencer().replicas();
            let copies = copies.map(|(node, connected, _, end)| (node, connected, end));
            status.log_copies.update(copies, self.log.sequencer().committed(), now);
            status.invoked = parts.attempts.len();
            let rules = scheduler.book().version();
            status.rule_book_version = Some(rules).filter(|version| *version > 0);
        });
    }
}
