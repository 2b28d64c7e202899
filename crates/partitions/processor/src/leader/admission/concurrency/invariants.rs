//! What holds for [`Queues`] after each pass of the leader's loop.

use std::collections::BTreeMap;

use abide_types::InvocationId;

use super::{Queue, QueuePosition, Queues};

impl Queues {
    /// Checks that the queues have exactly the `waiting` invocations, that each waits for a reason, and that the levels count the
    /// `running` attempts. A waiting invocation comes with its entry, and whether only limits can keep it from starting.
    pub(crate) fn check_invariants(
        &self,
        waiting: &[(&Queue, (u64, InvocationId), bool)],
        running: &[&Queue],
    ) {
        let entries = self.queues.values().map(|queue| queue.entries.len());
        assert_eq!(
            entries.sum::<usize>(),
            waiting.len(),
            "only ready invocations are queued"
        );
        for &(queue, entry, can_start) in waiting {
            let found = self.queues.get(queue);
            let found = found.filter(|found| found.entries.contains(&entry));
            let has_reason = found.is_some_and(|found| match &found.position {
                QueuePosition::Aside => self.is_paused(queue),
                QueuePosition::Turn => !can_start && self.turns.values().any(|it| **it == *queue),
                QueuePosition::Blocked(name, _) => {
                    let level = self.levels.get(name);
                    level.is_some_and(|level| level.blocked.values().any(|it| **it == *queue))
                }
            });
            assert!(
                has_reason,
                "{} is in {queue:?} and waits for a reason: {found:?}",
                entry.1
            );
        }
        let mut expected: BTreeMap<&str, u32> = BTreeMap::new();
        for name in running.iter().flat_map(|queue| &queue.levels) {
            *expected.entry(name).or_default() += 1;
        }
        let used = self.levels.iter().filter(|(_, level)| level.running > 0);
        let counted: BTreeMap<_, _> = used
            .map(|(name, level)| (name.as_str(), level.running))
            .collect();
        assert_eq!(counted, expected, "the levels count the running attempts");
    }
}
