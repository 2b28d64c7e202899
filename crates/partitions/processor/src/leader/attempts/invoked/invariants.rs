//! What holds for [`Attempts`] after each pass of the leader's loop.

use std::collections::{BTreeMap, BTreeSet};

use abide_state_machine::LaneId;
use abide_state_machine::proto::command::Kind;
use abide_types::InvocationId;
use bytes::Bytes;

use super::Attempts;
use crate::leader::attempts::running::{Phase, Start};

impl Attempts {
    /// Checks that each invocation in memory is the last start of a `stored` one, and that it runs or waits for something that
    /// will come. `commands` are those that are not applied.
    pub(crate) fn check_invariants<'a>(
        &self,
        stored: &BTreeMap<InvocationId, Start>,
        commands: impl Iterator<Item = &'a Kind>,
        waits_for_slot: bool,
    ) {
        let Unapplied { effects, endings } = Unapplied::of(commands, stored);
        let (mut backing_off, mut queued, mut counted) = (0, Vec::new(), Vec::new());
        let must_wait = waits_for_slot || self.pacer.retry_at().is_some();
        for (id, running) in &self.running {
            assert_eq!(
                stored.get(id),
                Some(&running.start),
                "{id} runs its last start"
            );
            let unapplied = effects.get(id).copied().unwrap_or(0);
            // Before version 3 of the state machine, the effects of two starts look the same.
            assert!(
                running.unapplied == unapplied || running.start.number == 0,
                "{id} counts {} of {unapplied} unapplied effects",
                running.unapplied
            );
            let can_start = running.unapplied == 0 && !must_wait;
            let handler = &self.handlers[running.handler];
            match (&running.phase, &running.queue) {
                (Phase::Ready, None) => assert!(
                    handler.ready.contains(id) && !can_start,
                    "{id} is ready, and waits for a slot or for its effects"
                ),
                (Phase::Ready, Some(queue)) => {
                    queued.push((&**queue, (running.start.incarnation, *id), can_start));
                }
                (Phase::Running { .. }, queue) => counted.extend(queue.as_deref()),
                (Phase::BackingOff(at), _) => {
                    assert!(
                        self.backing_off.contains(&(*at, *id)),
                        "the back-off of {id} ends"
                    );
                    backing_off += 1;
                }
                (Phase::Limited, _) => assert!(
                    handler.limited.contains(id) && self.handlers.next_retry().is_some(),
                    "{id} waits for a retry of its handler"
                ),
                (Phase::Deferring { .. }, _) => {
                    assert!(unapplied > 0, "the deferral of {id} is proposed");
                }
                (Phase::Ending, _) => assert!(
                    unapplied > 0 || endings.contains(id),
                    "the end of the attempt of {id} is proposed"
                ),
            }
            let runs = matches!(running.phase, Phase::Running { .. });
            assert_eq!(
                running.counts,
                runs && running.queue.is_some(),
                "{id} counts toward its limits while it runs"
            );
        }
        assert_eq!(
            self.backing_off.len(),
            backing_off,
            "each back-off has an invocation"
        );
        self.queues.check_invariants(&queued, &counted);
        self.check_handlers();
    }

    fn check_handlers(&self) {
        for (of, handler) in self.handlers.iter() {
            let phases = (self.running.values()).filter(|running| running.handler == of);
            let count = |is: fn(&Phase) -> bool| phases.clone().filter(|it| is(&it.phase)).count();
            let running = count(|phase| matches!(phase, Phase::Running { .. }));
            let retrying = count(|phase| matches!(phase, Phase::BackingOff(_) | Phase::Limited));
            assert_eq!((handler.running, handler.retrying), (running, retrying));
        }
    }

    /// Checks that each of the `stored` invoked invocations is in memory or will be read. `deferred` has the lanes and keys of
    /// those in the backlog.
    pub(crate) fn check_backlog(
        &self,
        stored: &BTreeMap<InvocationId, Start>,
        deferred: &BTreeMap<InvocationId, (LaneId, Bytes)>,
    ) {
        assert_eq!(
            self.len(),
            stored.len(),
            "the leader counts all invocations"
        );
        for id in stored.keys() {
            let place = deferred.get(id);
            if let Some(running) = self.running.get(id) {
                let lane = running.stored.map(|stored| stored.lane);
                assert_eq!(lane, place.map(|(lane, _)| *lane), "the lane of {id}");
                continue;
            }
            let will_be_read = place.is_some_and(|(lane, key)| {
                let unread = self.backlog.get(*lane).and_then(|it| it.unread.as_ref());
                unread.is_some_and(|unread| unread.from <= *key)
            });
            assert!(will_be_read, "{id} is in memory or will be read");
        }
        for (id, lane) in self.backlog.iter() {
            let all = || self.running.values();
            let next = all().filter(|it| it.stored.is_some_and(|it| it.lane == id && it.is_next));
            let arriving =
                all().filter(|it| matches!(it.phase, Phase::Deferring { lane, .. } if lane == id));
            assert_eq!((lane.next, lane.arriving), (next.count(), arriving.count()));
        }
    }
}

/// What the current starts have proposed.
#[derive(Default)]
struct Unapplied {
    /// The number of commands with effects, back-offs or deferrals.
    effects: BTreeMap<InvocationId, u32>,
    /// The invocations that fail or pause.
    endings: BTreeSet<InvocationId>,
}

impl Unapplied {
    fn of<'a>(
        commands: impl Iterator<Item = &'a Kind>,
        starts: &BTreeMap<InvocationId, Start>,
    ) -> Self {
        let current = |id: &[u8], incarnation, number| {
            let start = Start {
                incarnation,
                number,
            };
            InvocationId::from_bytes(id).filter(|id| starts.get(id) == Some(&start))
        };
        let mut unapplied = Self::default();
        for command in commands {
            match command {
                Kind::AttemptEffects(it) => {
                    if let Some(id) = current(&it.id, it.incarnation, it.start) {
                        *unapplied.effects.entry(id).or_default() += 1;
                    }
                }
                Kind::Defer(it) => {
                    if let Some(id) = current(&it.id, it.incarnation, it.start) {
                        *unapplied.effects.entry(id).or_default() += 1;
                    }
                }
                Kind::RecordEvent(it) if it.retry.is_some() => {
                    if let Some(id) = current(&it.id, it.incarnation, it.start) {
                        *unapplied.effects.entry(id).or_default() += 1;
                    }
                }
                Kind::Pause(it) => {
                    unapplied
                        .endings
                        .extend(current(&it.id, it.incarnation, it.start))
                }
                Kind::Fail(it) => {
                    unapplied
                        .endings
                        .extend(current(&it.id, it.incarnation, it.start))
                }
                _ => {}
            }
        }
        unapplied
    }
}
