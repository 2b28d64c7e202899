//! Checks the invariants of [`Attempts`] after each pass of the leader's loop.

use std::collections::{BTreeMap, BTreeSet};

use abide_state_machine::LaneId;
use abide_state_machine::proto::command::Kind;
use abide_types::InvocationId;
use bytes::Bytes;

use super::Attempts;
use crate::leader::attempts::active::{Phase, Start};

impl Attempts {
    /// Checks that each invocation in `stored` is in memory or will be read from the backlog. Each must also run, or
    /// wait for something that will happen.
    ///
    /// `stored` has the invocations with the status `Invoked`, and `deferred` has the lane and row key of those in the
    /// backlog. `commands` are the commands that are proposed but not yet applied.
    pub(crate) fn check_invariants<'a>(
        &self,
        stored: &BTreeMap<InvocationId, Start>,
        deferred: &BTreeMap<InvocationId, (LaneId, Bytes)>,
        commands: impl Iterator<Item = &'a Kind>,
    ) {
        self.scheduler.check_invariants();
        assert_eq!(self.len(), stored.len(), "the leader counts all invocations");
        for id in stored.keys() {
            let row = deferred.get(id).map(|(lane, key)| (*lane, &key[..]));
            self.scheduler.check_invocation(id, row);
        }
        let Unapplied { effects, endings } = Unapplied::of(commands, stored);
        for (id, active) in &self.active {
            assert_eq!(stored.get(id), Some(&active.start), "{id} runs its last start");
            let holds = self.scheduler.holds(id);
            let unapplied = effects.get(id).copied().unwrap_or(0);
            assert_eq!(holds, unapplied, "{id} counts its unapplied effects");
            assert_eq!(
                matches!(active.phase, Phase::Waiting),
                self.scheduler.why(id).is_some(),
                "{id} waits exactly if the scheduler has a reason"
            );
            assert!(
                !matches!(active.phase, Phase::Ending) || unapplied > 0 || endings.contains(id),
                "the end of the attempt of {id} is proposed"
            );
        }
    }
}

/// The unapplied commands that belong to the current start of each invocation.
#[derive(Default)]
struct Unapplied {
    /// For each invocation, the number of commands that store effects or a back-off, or move it to the backlog.
    effects: BTreeMap<InvocationId, u32>,
    /// The invocations for which a failure or a pause is proposed.
    endings: BTreeSet<InvocationId>,
}

impl Unapplied {
    fn of<'a>(commands: impl Iterator<Item = &'a Kind>, starts: &BTreeMap<InvocationId, Start>) -> Self {
        let current = |id: &[u8], incarnation, number| {
            let start = Start { incarnation, number };
            InvocationId::from_bytes(id).filter(|id| starts.get(id) == Some(&start))
        };
        let mut unapplied = Self::default();
        for command in commands {
            match command {
                Kind::AttemptEffects(reported) => {
                    if let Some(id) = current(&reported.id, reported.incarnation, reported.start) {
                        *unapplied.effects.entry(id).or_default() += 1;
                    }
                }
                Kind::Defer(defer) => {
                    if let Some(id) = current(&defer.id, defer.incarnation, defer.start) {
                        *unapplied.effects.entry(id).or_default() += 1;
                    }
                }
                Kind::RecordEvent(event) if event.retry.is_some() => {
                    if let Some(id) = current(&event.id, event.incarnation, event.start) {
                        *unapplied.effects.entry(id).or_default() += 1;
                    }
                }
                Kind::Pause(pause) => unapplied.endings.extend(current(&pause.id, pause.incarnation, pause.start)),
                Kind::Fail(fail) => unapplied.endings.extend(current(&fail.id, fail.incarnation, fail.start)),
                _ => {}
            }
        }
        unapplied
    }
}
