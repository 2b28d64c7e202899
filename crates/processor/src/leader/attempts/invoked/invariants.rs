//! What holds for [`Attempts`] after each pass of the leader's loop.

use std::collections::{BTreeMap, BTreeSet};

use abide_state_machine::proto::command::Kind;
use abide_types::InvocationId;

use super::{Attempts, Phase, Start};

impl Attempts {
    /// Checks that the leader knows the `stored` invoked invocations, and that each runs or waits for something that will come.
    /// `commands` are those that are not applied.
    pub(crate) fn check_invariants<'a>(
        &self,
        stored: &BTreeMap<InvocationId, Start>,
        commands: impl Iterator<Item = &'a Kind>,
        waits_for_slot: bool,
    ) {
        let Unapplied { effects, endings } = Unapplied::of(commands, stored);
        let ready: BTreeSet<_> = self.ready.iter().collect();
        let (mut backing_off, mut queued, mut counted) = (0, Vec::new(), Vec::new());
        assert_eq!(
            self.running.len(),
            stored.len(),
            "the leader knows the invoked invocations"
        );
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
            let can_start = running.unapplied == 0 && !waits_for_slot;
            match (&running.phase, &running.queue) {
                (Phase::Ready, None) => assert!(
                    ready.contains(id) && !can_start,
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
    }
}

/// What the current starts have proposed.
#[derive(Default)]
struct Unapplied {
    /// The number of commands with effects.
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
