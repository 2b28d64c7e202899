//! Describes the queues of scopes and the counters of rules, for operators. Start at [`Scheduler::report`].

use std::collections::BTreeMap;

use abide_clock::Instant;
use abide_schema::Pattern;
use abide_types::PartitionId;
use abide_types::concurrency::{ConcurrencyState, FullLevel, LevelState, QueueState};

use crate::lane::{Lane, LaneState};
use crate::scheduler::Scheduler;

impl Scheduler {
    /// Describes all queues and levels.
    pub fn report(&self, partition: PartitionId, now: Instant) -> ConcurrencyState {
        ConcurrencyState {
            partition,
            levels: self.level_states(now),
            queues: self.queue_states(now),
            paused: self.rules.paused.iter().copied().collect(),
        }
    }

    fn level_states(&self, now: Instant) -> Vec<LevelState> {
        let levels = self.rules.levels.iter().map(|(name, level)| {
            let lanes = level.blocked.iter().map(|turn| &self.lanes[turn.lane]);
            let full = lanes.clone().filter_map(|lane| self.full_level(lane, now));
            LevelState {
                name: name.clone(),
                running: level.running,
                limit: level.concurrency(),
                rule: level.pattern(now).map(Pattern::to_string),
                blocked: u32::try_from(lanes.clone().count()).unwrap_or(u32::MAX),
                waiting: lanes.map(Lane::waiting).sum(),
                since: full.map(|full| full.since).max(),
            }
        });
        levels.collect()
    }

    /// Describes the queues of scopes in which invocations wait. A queue can have several lanes. It then reports the
    /// oldest invocation in their heads, and the level at which that lane waits.
    fn queue_states(&self, now: Instant) -> Vec<QueueState> {
        let mut states = BTreeMap::new();
        for (_, lane) in self.lanes.iter().filter(|(_, lane)| lane.waiting() > 0) {
            let (Some(id), Some(concurrency_scope)) = (lane.queue, &lane.description.concurrency_scope) else {
                continue;
            };
            let (oldest, state) = states.entry(id).or_insert_with(|| {
                let state = QueueState {
                    id,
                    service: lane.description.service.clone(),
                    concurrency_scope: concurrency_scope.clone().into(),
                    waiting: 0,
                    head: None,
                    blocked: None,
                };
                (None, state)
            });
            state.waiting += lane.waiting();
            if let Some((age, head)) = lane.head.first_key_value()
                && oldest.is_none_or(|oldest| *age < oldest)
            {
                *oldest = Some(*age);
                state.head = Some(*head);
                state.blocked = self.full_level(lane, now);
            }
        }
        states.into_values().map(|(_, state)| state).collect()
    }

    fn full_level(&self, lane: &Lane, now: Instant) -> Option<FullLevel> {
        let LaneState::AtLevel(_, level, since) = &lane.lane_state else {
            return None;
        };
        Some(FullLevel {
            level: level.clone(),
            rule: self.rules.pattern(level, now),
            since: now.saturating_duration_since(*since),
        })
    }
}
