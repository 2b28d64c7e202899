//! Keeps the attempts of leaders that have stepped down on this node. Start at [`Term::end`].
//!
//! The attempts do not notice the change. They keep their slots and timeouts, and report to the same queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now, timeout_at};
use abide_memory::MemoryPool;
use abide_orphans::{Chunk, Order, Origin, READ_WAIT, Tail, Verb, Wanted};
use abide_types::{Epoch, InvocationId, PartitionId};
use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::frames::put_effect;
use crate::api::{AttemptHandle, Effect, Effects, PinnedDeployment, ToAttempt};

/// An orphan is given up if no leader has asked for it for this long. A leader that holds it asks twice as often.
const UNREAD_MAX: Duration = READ_WAIT.saturating_mul(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// An attempt that a leader leaves behind.
pub struct Abandoned {
    /// The attempt.
    pub origin: Origin,
    /// The number of commands that the leader has applied.
    pub commands: u32,
    /// The number of notifications that the leader has applied.
    pub notifications: u32,
    /// The effects that it has proposed but not applied. Some may still be committed.
    pub unapplied: Vec<Effect>,
    /// `None` if the attempt has ended.
    pub handle: Option<AttemptHandle>,
}

/// The orphans of one node.
pub(super) struct Forwarder {
    /// The leaders that run on this node.
    terms: watch::Sender<BTreeMap<PartitionId, Epoch>>,
    kept: Mutex<BTreeMap<Origin, Kept>>,
    memory: MemoryPool,
}

struct Kept {
    tail: Arc<Tail>,
    /// The queue of the running attempt, and the token that aborts it. Without its queue, it ends as after a pause.
    running: Option<(mpsc::Sender<ToAttempt>, CancellationToken)>,
    asked_at: Instant,
}

/// Shows that a leader runs on this node. Until it is dropped, the next leader cannot know its orphans.
pub struct Term {
    forwarder: Arc<Forwarder>,
    partition: PartitionId,
}

impl Term {
    /// Winds down the requests of the attempts, so that their handlers suspend after their running steps. Keeps what they
    /// report to `effects`.
    pub fn end(self, attempts: Vec<Abandoned>, effects: mpsc::Receiver<Effects>) {
        // Without a runtime, the process is exiting.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let origins = attempts.iter().map(|attempt| (attempt.origin.invocation, attempt.origin)).collect();
        for attempt in attempts {
            self.forwarder.keep(attempt);
        }
        runtime.spawn(Arc::clone(&self.forwarder).collect(origins, effects));
    }
}

impl Drop for Term {
    fn drop(&mut self) {
        self.forwarder.terms.send_if_modified(|terms| terms.remove(&self.partition).is_some());
    }
}

impl Forwarder {
    pub(super) fn new(memory_bytes: usize) -> Self {
        Self { terms: watch::Sender::default(), kept: Mutex::default(), memory: MemoryPool::new("tails", memory_bytes) }
    }

    pub(super) fn begin_term(self: Arc<Self>, partition: PartitionId, epoch: Epoch) -> Term {
        self.terms.send_if_modified(|terms| terms.insert(partition, epoch).is_some());
        Term { forwarder: self, partition }
    }

    /// Waits until no leader before `epoch` runs here.
    pub(super) async fn until_stepped_down(&self, partition: PartitionId, epoch: Epoch) {
        // This value has the sender, so waiting cannot fail.
        let _ = self.terms.subscribe().wait_for(|terms| terms.get(&partition).is_none_or(|own| *own >= epoch)).await;
    }

    pub(super) fn leads_other_than(&self, partitions: &[PartitionId]) -> bool {
        self.terms.borrow().keys().any(|led| !partitions.contains(led))
    }

    pub(super) fn find(&self, wanted: Wanted) -> Vec<Origin> {
        wanted.select(&self.kept.lock())
    }

    /// All orphans, each with whether it still runs.
    pub(super) fn all(&self) -> Vec<(Origin, bool)> {
        self.kept.lock().iter().map(|(origin, kept)| (*origin, kept.running.is_some())).collect()
    }

    pub(super) async fn obey(&self, order: &Order) -> Option<Chunk> {
        let origin = Origin::parse(&order.origin)?;
        if matches!(order.verb(), Verb::Release | Verb::Abort) {
            let kept = self.kept.lock().remove(&origin)?;
            if let (Verb::Abort, Some((_, abort))) = (order.verb(), &kept.running) {
                abort.cancel();
            }
            return None;
        }
        let tail = self.kept.lock().get_mut(&origin).map(|kept| {
            kept.asked_at = now();
            Arc::clone(&kept.tail)
        })?;
        Some(tail.read(order).await)
    }

    fn keep(&self, attempt: Abandoned) {
        let running = attempt.handle.map(|AttemptHandle { guard, sender }| {
            // A full queue ends with an overflow, which has the same effect.
            let _ = sender.try_send(ToAttempt::StepDown);
            (sender, guard.disarm())
        });
        let mut kept = Kept { tail: Arc::default(), running, asked_at: now() };
        kept.tail.count_received(attempt.commands, attempt.notifications);
        kept.add(&attempt.origin, attempt.unapplied, &self.memory);
        self.kept.lock().insert(attempt.origin, kept);
    }

    /// Adds effects to their tails, until all of `origins` are released or given up.
    async fn collect(
        self: Arc<Self>,
        mut origins: BTreeMap<InvocationId, Origin>,
        mut effects: mpsc::Receiver<Effects>,
    ) {
        while !origins.is_empty() {
            let check_at = now() + CHECK_INTERVAL;
            while let Ok(Some(reported)) = timeout_at(check_at, effects.recv()).await {
                if let Some(origin) =
                    origins.get(&reported.invocation).filter(|origin| origin.attempt == reported.attempt.0)
                    && let Some(kept) = self.kept.lock().get_mut(origin)
                {
                    kept.add(origin, reported.effects, &self.memory);
                }
            }
            abide_clock::sleep_until(check_at).await;
            let mut kept = self.kept.lock();
            origins.retain(|_, origin| {
                let is_wanted = kept.get(origin).is_some_and(|kept| now() < kept.asked_at + UNREAD_MAX);
                if !is_wanted {
                    kept.remove(origin);
                }
                is_wanted
            });
        }
    }
}

impl Kept {
    fn add(&mut self, origin: &Origin, effects: Vec<Effect>, memory: &MemoryPool) {
        let expected = PinnedDeployment::of(origin);
        let mut frames = BytesMut::new();
        for effect in effects {
            // The schema can have changed between the leader's choice of a pin and that of the attempt.
            if matches!(effect, Effect::Pinned(pinned) if pinned != expected) {
                self.running = None;
                break;
            }
            if effect.is_terminal() {
                self.running = None;
            }
            put_effect(effect, &mut frames);
        }
        self.tail.push(&frames, memory);
        if self.running.is_none() {
            self.tail.end();
        }
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.tail.end();
    }
}
