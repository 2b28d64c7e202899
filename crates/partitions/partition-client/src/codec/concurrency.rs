//! Encodes queues and counters of concurrency scopes.

use std::time::Duration;

use abide_rpc::proto::partition as wire;
use abide_types::{ConcurrencyScope, InvocationId, PartitionId, QueueId};
use bytes::Bytes;

use super::time::millis;
use crate::concurrency::{ConcurrencyState, FullLevel, LevelState, QueueState};
use crate::protocol::Malformed;

pub(super) fn into_wire(state: ConcurrencyState) -> wire::ConcurrencyState {
    let levels = state.levels.into_iter().map(|level| wire::ConcurrencyLevel {
        name: level.name,
        running: level.running,
        limit: level.limit,
        rule: level.rule,
        blocked: level.blocked,
        waiting: level.waiting,
        waiting_ms: level.since.map(millis),
    });
    let queues = state.queues.into_iter().map(|queue| wire::ConcurrencyQueue {
        service: queue.service,
        scope: queue.concurrency_scope.scope,
        limit_key: queue.concurrency_scope.limit_key,
        waiting: queue.waiting,
        head: queue.head.map_or_else(Bytes::new, Bytes::from),
        blocked: queue.blocked.map(|blocked| wire::ConcurrencyBlocked {
            level: blocked.level,
            rule: blocked.rule,
            millis: millis(blocked.since),
        }),
    });
    wire::ConcurrencyState {
        levels: levels.collect(),
        queues: queues.collect(),
        paused: state.paused.iter().map(Bytes::from).collect(),
    }
}

pub(super) fn from_wire(partition: PartitionId, state: wire::ConcurrencyState) -> Result<ConcurrencyState, Malformed> {
    let levels = state.levels.into_iter().map(|level| LevelState {
        name: level.name,
        running: level.running,
        limit: level.limit,
        rule: level.rule,
        blocked: level.blocked,
        waiting: level.waiting,
        since: level.waiting_ms.map(Duration::from_millis),
    });
    let queues = state.queues.into_iter().map(|queue| {
        let concurrency_scope = ConcurrencyScope { scope: queue.scope, limit_key: queue.limit_key };
        QueueState {
            id: concurrency_scope.queue(&queue.service),
            service: queue.service,
            concurrency_scope,
            waiting: queue.waiting,
            head: InvocationId::from_bytes(&queue.head),
            blocked: queue.blocked.map(|blocked| FullLevel {
                level: blocked.level,
                rule: blocked.rule,
                since: Duration::from_millis(blocked.millis),
            }),
        }
    });
    let paused =
        state.paused.iter().map(|id| QueueId::from_bytes(id).ok_or(Malformed("queue id"))).collect::<Result<_, _>>()?;
    Ok(ConcurrencyState { partition, levels: levels.collect(), queues: queues.collect(), paused })
}
