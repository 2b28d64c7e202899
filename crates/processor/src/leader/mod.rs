//! The leader of a partition: one loop that proposes commands, applies committed records and acts on them.
//!
//! One task owns everything here. Nothing is answered, started or sent before the record that says so is committed and
//! applied. Each pass of the loop goes through these steps; start at [`Leader::run`]:
//!
//! | step | module |
//! | --- | --- |
//! | take in requests, and what attempts and other partitions send | `requests`, `queries`, `redeploy`, `effects`, `inbound` |
//! | append the resulting commands to the log | `proposals` |
//! | apply committed records, answer their clients, act on them | `replies`, `actions` |
//! | carry on what was acted on | `start_attempts`, `attempts`, `concurrency`, `budgets`, `keeper`, `timers`, `schedules`, `leases`, `outbox`, `waiters`, `instance_changes`, `spans` |
//! | count invocations by status | `status_index` |
//! | maintain snapshots, the log and expired invocations | `maintenance` |

mod actions;
mod attempts;
mod budgets;
mod concurrency;
mod eager_state;
mod effects;
mod inbound;
mod instance_changes;
mod keeper;
mod leases;
mod maintenance;
mod metadata;
mod outbox;
mod proposals;
mod queries;
mod redeploy;
mod replies;
mod requests;
mod rows;
mod schedules;
mod spans;
mod start_attempts;
mod state;
mod state_reads;
mod status_index;
#[cfg(test)]
mod tests;
mod timers;
mod waiters;

use std::sync::Arc;
use std::time::Duration;

use abide_clock::Instant;
use abide_invoker::api::Effects;
use abide_log::SegmentWriter;
use abide_partition_store::PartitionStore;
use abide_state_machine::StateMachine;
use abide_state_machine::proto::command::Kind;
use abide_types::{Epoch, Lsn};
use futures::future::OptionFuture;
use tokio::sync::mpsc;

use self::keeper::{Keeper, LEASES};
use self::maintenance::Maintenance;
use self::metadata::{AppliedMetadata, announce};
use self::proposals::Callback;
use self::start_attempts::{SlotFuture, start_next, start_ready};
use self::state::LeaderState;
use crate::context::Context;
use crate::error::PartitionError;
use crate::event::{Event, Incoming};
use crate::status::{PartitionLoad, PartitionRole};
use crate::store_writes;

/// The longest pause between two passes of the loop.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Why a leader stopped leading.
#[derive(Debug)]
pub(crate) enum StepDown {
    /// Another leader has fenced the log.
    Deposed,
    /// The partition table has a higher epoch, or the node stops.
    Reassigned,
}

/// A log that was taken over for one epoch.
pub(crate) struct Term {
    pub(crate) epoch: Epoch,
    pub(crate) log: SegmentWriter,
    /// The first record of the log.
    pub(crate) first: Lsn,
    /// When the takeover began.
    pub(crate) begun: Instant,
}

/// The leader of one partition for one epoch.
pub(crate) struct Leader<'a> {
    state: LeaderState<'a>,
    machine: StateMachine,
    metadata: AppliedMetadata,
    maintenance: Maintenance<'a>,
    /// Set when the announcement of this leader is applied. Before, the leader takes in nothing and does not act.
    active: bool,
    begun: Instant,
    incoming: &'a mut Incoming,
    effects: mpsc::Receiver<Effects>,
    effects_sender: mpsc::Sender<Effects>,
    /// Whether events come before effects, because an effect was taken last.
    events_next: bool,
    log: SegmentWriter,
}

impl<'a> Leader<'a> {
    /// Creates the leader. `store` must contain everything that was committed before the term.
    pub(crate) fn new(
        context: &'a Arc<Context>,
        store: &'a mut PartitionStore,
        incoming: &'a mut Incoming,
        term: Term,
    ) -> Self {
        let (effects_sender, effects) = mpsc::channel(context.options.effects_max);
        let state = LeaderState::new(context, term.epoch, store);
        Self {
            machine: StateMachine::new(state.partition, context.partitions),
            metadata: AppliedMetadata::default(),
            maintenance: Maintenance::new(&state, term.first),
            state,
            active: false,
            begun: term.begun,
            incoming,
            effects,
            effects_sender,
            events_next: false,
            log: term.log,
        }
    }

    /// Leads until another leader takes over.
    pub(crate) async fn run(mut self) -> Result<StepDown, PartitionError> {
        announce(&self.state.context.view(), &mut self.state);
        let end = self.lead().await;
        self.state.waiters.dismiss();
        self.state.proposals.dismiss();
        end
    }

    async fn lead(&mut self) -> Result<StepDown, PartitionError> {
        let mut views = self.state.context.views.clone();
        let mut peers = self.state.context.fabric.peers();
        let mut slot: Option<SlotFuture> = None;
        loop {
            if let Some(entry) =
                (self.metadata).update(&views.borrow_and_update(), &mut self.state)?
            {
                self.maintenance.set_replicas(&entry.replicas);
                if self.state.epoch < entry.epoch {
                    return Ok(StepDown::Reassigned);
                }
            }
            if self.log.receive().is_err() {
                return Ok(StepDown::Deposed);
            }
            self.apply_committed()?;
            if self.active {
                slot = self.carry_on(slot)?;
            }
            self.report();
            self.append();

            let wake_at = self.next_wake();
            let takes_in = self.active && self.state.proposals.has_room();
            tokio::select! {
                biased;
                () = self.log.changed() => {}
                // An error means that the node stops.
                changed = views.changed() => if changed.is_err() {
                    return Ok(StepDown::Reassigned);
                },
                Ok(()) = peers.changed() => self.log.follow_connections(),
                Some((request, responder)) = self.incoming.snapshot_requests.recv(), if self.active => {
                    (self.maintenance).on_request(request, responder, &mut self.state, self.log.sequencer_mut());
                }
                Some(permit) = OptionFuture::from(slot.as_mut()), if slot.is_some() => {
                    slot = None;
                    if let Some(permit) = permit {
                        start_next(&mut self.state, &self.effects_sender, permit)?;
                    }
                }
                Some(outcome) = self.maintenance.next_outcome() => {
                    (self.maintenance).on_outcome(outcome, &mut self.state, self.log.sequencer_mut());
                }
                Some(effects) = self.effects.recv(), if takes_in && !self.is_turn_of_events() => {
                    self.on_effects(effects)?;
                    self.take_in()?;
                }
                Some(event) = self.incoming.events.recv(), if takes_in => {
                    self.on_event(event)?;
                    self.take_in()?;
                }
                () = abide_clock::sleep_until(wake_at) => {}
            }
        }
    }

    /// Takes in what waits while there is room for its commands: from attempts and from all others in turns, so that a busy
    /// partition still accepts calls.
    fn take_in(&mut self) -> Result<(), PartitionError> {
        while self.state.proposals.has_room() {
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

    fn is_turn_of_events(&self) -> bool {
        self.events_next && !self.incoming.events.is_empty()
    }

    fn on_effects(&mut self, effects: Effects) -> Result<(), PartitionError> {
        self.events_next = true;
        Ok(effects::on_effects(&mut self.state, effects)?)
    }

    fn on_event(&mut self, event: Event) -> Result<(), PartitionError> {
        self.events_next = false;
        let state = &mut self.state;
        match event {
            Event::Request(request, responder) => {
                requests::on_request(state, request, responder)?;
            }
            Event::Deliveries(deliveries) => {
                (state.inbound).receive(deliveries, state.store, &mut state.proposals)?;
            }
            Event::DeliveryAcks(acks) => requests::on_delivery_acks(state, &acks),
            Event::Progress(node, progress) => self.maintenance.on_progress(node, &progress),
            Event::AskForStarts(ask) => budgets::answer(state, ask),
            Event::GrantStarts(answer) => budgets::accept(state, &answer),
            Event::Attempts(question) => requests::describe_attempts(state, question),
            Event::Heartbeats(question) => requests::describe_heartbeats(state, question),
        }
        Ok(())
    }

    /// Applies the records that are committed, answers their clients and acts on them.
    fn apply_committed(&mut self) -> Result<(), PartitionError> {
        let (context, partition) = (self.state.context, self.state.partition);
        let metrics = &context.metrics;
        while let Some(record) =
            (self.state.proposals).pop_committed(self.log.sequencer().committed())
        {
            let lsn = record.lsn;
            let begun = abide_clock::now();
            let waited = begun.saturating_duration_since(record.appended_at);
            metrics.committed(waited, &record.appended);
            let applied = (self.machine).apply(self.state.store, lsn, record.batch)?;
            self.state.store.set_applied(lsn);
            metrics.took_to_apply(abide_clock::now() - begun);
            if let Some(keeper) = &mut self.state.keeper {
                keeper.confirm(record.appended_at);
            }
            for (reply, callback) in applied.replies.into_iter().zip(record.callbacks) {
                replies::on_applied(&mut self.state, reply, callback)?;
            }
            if self.active {
                for action in applied.actions {
                    metrics.acts(partition, &action);
                    actions::act(&mut self.state, action);
                }
            } else {
                // The first record of a term is its announcement.
                self.activate(record.appended_at)?;
            }
            metrics.applied(partition, lsn);
        }
        Ok(store_writes::maintain(self.state.store)?)
    }

    /// Continues what the former leader left. The first record was appended at `appended`.
    fn activate(&mut self, appended: Instant) -> Result<(), PartitionError> {
        self.active = true;
        let state = &mut self.state;
        if state.partition == budgets::KEEPER {
            state.keeper = Some(Keeper::new(LEASES, appended, abide_clock::now()));
        }
        state.load()?;
        state.context.statuses.report(state.partition, |status| {
            status.role = PartitionRole::Leader;
            status.epoch = state.epoch;
            status.tail = self.log.sequencer().next();
        });
        let took = abide_clock::now() - self.begun;
        state.context.metrics.took_over(took, true);
        tracing::info!(partition = %state.partition, epoch = %state.epoch, ?took, applied = %state.store.applied(),
            invoked = state.attempts.len(), "leads");
        Ok(())
    }

    /// Does what is due: fires timers, starts attempts, sends messages, maintains the partition.
    fn carry_on(&mut self, slot: Option<SlotFuture>) -> Result<Option<SlotFuture>, PartitionError> {
        let state = &mut self.state;
        (state.timers).fire_due(state.context, state.store, &mut state.proposals)?;
        state.attempts.wake(abide_clock::now());
        let slot = start_ready(state, &self.effects_sender, slot)?;
        budgets::ask(state);
        let now = abide_clock::now();
        state.outbox.refill(state.store)?;
        state.outbox.resend_lost(now);
        state.outbox.send(state.context, state.partition);
        (state.inbound).send_acknowledgements(state.context, state.partition);
        state.waiters.expire(now);
        state.instance_changes.expire(now);
        for removal in state.leases.expire(now) {
            (state.proposals).propose(Kind::ChangeInstances(Box::new(removal)), Callback::None);
        }
        state.index.step(state.store, now)?;
        (self.maintenance).run(now, state, self.log.sequencer_mut())?;
        Ok(slot)
    }

    /// Appends the queued commands to the log and sends the log servers what they lack.
    fn append(&mut self) {
        if !self.maintenance.holds() {
            let clock = self.state.context.now;
            (self.state.proposals).append(self.log.sequencer_mut(), clock);
        }
        self.log.send();
    }

    fn report(&self) {
        let state = &self.state;
        let (proposals, proposals_bytes, records) = state.proposals.counts();
        let (outbox, outbox_sent) = state.outbox.counts();
        let load = PartitionLoad {
            events: self.incoming.events.len(),
            effects: self.effects.len(),
            proposals,
            proposals_bytes,
            records,
            records_bytes: self.log.sequencer().uncommitted_bytes(),
            backing_off: state.attempts.backing_off(),
            timers: state.timers.len(),
            outbox,
            outbox_sent,
        };
        let now = abide_clock::now();
        let snapshots = self.maintenance.snapshot_health(now, state);
        state.context.statuses.report(state.partition, |status| {
            status.load = load;
            status.applied = state.store.applied();
            status.durable = state.store.durable_applied();
            status.snapshot_lsn = self.maintenance.snapshot_lsn().unwrap_or_default();
            status.snapshots = snapshots;
            status.tail = self.log.sequencer().next();
            let copies = self.log.sequencer().replicas();
            let copies = copies.map(|(node, connected, _, end)| (node, connected, end));
            (status.log_copies).update(copies, self.log.sequencer().committed(), now);
            status.invoked = state.attempts.len();
            let rules = state.attempts.queues.book().version();
            status.rule_book_version = Some(rules).filter(|version| *version > 0);
        });
    }

    /// When the next pass of the loop has something to do, even if nothing arrives.
    fn next_wake(&self) -> Instant {
        let now = abide_clock::now();
        let state = &self.state;
        let timer = state.timers.next_due().map(|due| {
            // Rounded up: after a wake-up that is slightly early, nothing would be due.
            now + due.since(state.context.now()) + Duration::from_micros(500)
        });
        [
            // Timers do not fire while the queue is full. Appending its commands makes room and comes back here.
            timer.filter(|_| self.active && state.proposals.has_room()),
            self.log.next_wake(),
            state.attempts.next_wake(),
            budgets::next_report(state).filter(|_| self.active),
            state.outbox.next_resend(),
            state.waiters.next_expiry(),
            state.instance_changes.next_expiry(),
            state.leases.next_check().filter(|_| self.active),
            state.index.next_step().filter(|_| self.active),
            Some(self.maintenance.next_wake()).filter(|_| self.active),
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(now + PAUSE_MAX)
        .max(now)
    }
}
