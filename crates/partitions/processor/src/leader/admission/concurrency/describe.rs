//! Describes queues and levels, for operators.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use abide_clock::Instant;
use abide_partition_client::concurrency::{Blocked, ConcurrencyState, LevelState, QueueState};
use abide_schema::Pattern;
use abide_types::PartitionId;

use super::{Queue, QueuePosition, Queues, Waiting};

/// Returns how many further invocations of a queue are in the backlog.
type OnDisk<'a> = &'a dyn Fn(&Queue) -> u64;

impl Queues {
    /// Describes all queues and levels.
    pub(crate) fn describe(
        &self,
        partition: PartitionId,
        on_disk: OnDisk<'_>,
        now: Instant,
    ) -> ConcurrencyState {
        ConcurrencyState {
            partition,
            levels: self.level_states(on_disk, now),
            queues: self.queue_states(on_disk, now),
            paused: self.paused.iter().copied().collect(),
        }
    }

    /// All levels with running or waiting invocations.
    pub(super) fn level_states(&self, on_disk: OnDisk<'_>, now: Instant) -> Vec<LevelState> {
        let levels = self.levels.iter().map(|(name, level)| {
            let queues = level.blocked.values();
            let on_disk: u64 = queues.clone().map(|queue| on_disk(queue)).sum();
            let waiting = queues.filter_map(|queue| self.queues.get(queue));
            // Queues whose invocations were cancelled can be empty.
            let waiting = waiting.filter(|waiting| !waiting.entries.is_empty());
            let since = waiting
                .clone()
                .filter_map(|waiting| match waiting.position {
                    QueuePosition::Blocked(_, since) => Some(since),
                    QueuePosition::Aside | QueuePosition::Turn => None,
                });
            LevelState {
                name: name.clone(),
                running: level.running,
                limit: level.concurrency(),
                rule: level.pattern().map(Pattern::to_string),
                blocked: u32::try_from(level.blocked.len()).unwrap_or(u32::MAX),
                waiting: waiting.map(|it| it.entries.len() as u64).sum::<u64>() + on_disk,
                since: (since.min()).map(|since| now.saturating_duration_since(since)),
            }
        });
        levels.collect()
    }

    /// The queues of scopes that are not empty. Queues that differ only in other subjects have the same id and count as one.
    fn queue_states(&self, on_disk: OnDisk<'_>, now: Instant) -> Vec<QueueState> {
        let mut states = BTreeMap::new();
        for (queue, waiting) in &self.queues {
            let Some((id, flow)) = &queue.flow else {
                continue;
            };
            let head = waiting.entries.first().copied();
            let count = waiting.entries.len() as u64 + on_disk(queue);
            match states.entry(*id) {
                Entry::Vacant(entry) => {
                    let state = QueueState {
                        id: *id,
                        service: queue.service.clone(),
                        flow: flow.clone(),
                        waiting: count,
                        head: head.map(|(_, id)| id),
                        blocked: self.blocked(waiting, now),
                    };
                    entry.insert((head, state));
                }
                Entry::Occupied(mut entry) => {
                    let (oldest, state) = entry.get_mut();
                    state.waiting += count;
                    if head.is_some_and(|head| oldest.is_none_or(|oldest| head < oldest)) {
                        *oldest = head;
                        state.head = head.map(|(_, id)| id);
                        state.blocked = self.blocked(waiting, now);
                    }
                }
            }
        }
        states.into_values().map(|(_, state)| state).collect()
    }

    fn blocked(&self, waiting: &Waiting, now: Instant) -> Option<Blocked> {
        let QueuePosition::Blocked(name, since) = &waiting.position else {
            return None;
        };
        let level = self.levels.get(name);
        Some(Blocked {
            level: name.clone(),
            rule: level.and_then(|level| level.pattern().map(Pattern::to_string)),
            since: now.saturating_duration_since(*since),
        })
    }

    /// The pattern of the rule that keeps an invocation of this queue from starting.
    pub(crate) fn blocking_rule(&self, queue: &Queue) -> Option<String> {
        let waiting = self.queues.get(queue)?;
        let QueuePosition::Blocked(name, _) = &waiting.position else {
            return None;
        };
        Some(self.levels.get(name)?.pattern()?.to_string())
    }
}
