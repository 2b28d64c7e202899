//! Tables about the scheduling of invocations with a scope: `sys_scheduler`, `sys_user_limits`. The
//! queued invocations are in [`super::vqueues`].

use std::sync::Arc;
use std::time::Duration;

use abide_partition_client::concurrency::{FullLevel, QueueState};

use crate::column::{Column, Ty};
use crate::guard::Guard;
use crate::json;
use crate::local::LocalTable;
use crate::provider::Tables;
use crate::source::{Sources, UserLimit};

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let limits = LocalTable::new(
        limit_columns(),
        Box::new(|sources| Box::pin(async move { sources.limits.user_limits().await })),
        sources.clone(),
    )
    .guarded_by(Guard::Row(|limit, visible| visible.covers_scope(&limit.scope)));
    tables.insert("sys_user_limits", Arc::new(limits));
    let scheduler =
        LocalTable::new(scheduler_columns(), Box::new(|sources| Box::pin(scheduled(sources))), sources.clone())
            .guarded_by(Guard::Row(|queue, visible| visible.covers_scope(&queue.concurrency_scope.scope)));
    tables.insert("sys_scheduler", Arc::new(scheduler));
}

/// The queues that are not empty and not paused.
async fn scheduled(sources: Sources) -> Result<Vec<QueueState>, String> {
    let mut rows = Vec::new();
    for state in sources.limits.queues().await? {
        let paused = state.paused;
        let queues = state.queues.into_iter();
        rows.extend(queues.filter(|queue| queue.waiting > 0 && !paused.contains(&queue.id)));
    }
    Ok(rows)
}

fn limit_columns() -> Vec<Column<UserLimit>> {
    vec![
        Column::new("partition_key", Ty::U64, |row| row.partition_key.into()),
        Column::new("scope", Ty::Text, |row| (&row.scope).into()),
        Column::new("l1", Ty::Text, |row| row.l1.as_ref().into()),
        Column::new("l2", Ty::Text, |row| row.l2.as_ref().into()),
        Column::new("level", Ty::Text, |row| row.level.into()),
        Column::new("usage", Ty::U32, |row| row.usage.into()),
        Column::new("concurrency_limit", Ty::U32, |row| row.concurrency_limit.into()),
        Column::new("rule_pattern", Ty::Text, |row| row.rule_pattern.as_ref().into()),
        Column::new("available", Ty::U32, |row| row.available.into()),
        Column::new("num_waiters", Ty::U64, |row| row.num_waiters.into()),
    ]
}

/// What a queue waits for, in the format of the reference interface.
fn blocked_json(queue: &QueueState) -> Option<String> {
    let blocked = queue.blocked.as_ref()?;
    let level = match blocked.level.matches('/').count() {
        0 => "scope",
        1 => "level1",
        _ => "level2",
    };
    Some(json::object(|waits| {
        waits.text("resource", "limit-key-concurrency");
        waits.text("scope", &queue.concurrency_scope.scope);
        if let Some(limit_key) = &queue.concurrency_scope.limit_key {
            waits.text("limit_key", limit_key);
        }
        waits.text("blocked_level", level);
        if let Some(rule) = &blocked.rule {
            waits.text("blocked_rule", rule);
        }
    }))
}

fn scheduler_columns() -> Vec<Column<QueueState>> {
    fn millis(since: Duration) -> u64 {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
    // Resources that never block a queue in this server.
    let zero = |name| Column::<QueueState>::new(name, Ty::Duration, |_| 0u64.into());
    vec![
        Column::new("partition_key", Ty::U64, |row| row.id.partition_key.0.into()),
        Column::new("id", Ty::Text, |row| row.id.to_string().into()),
        Column::new("num_inbox", Ty::U64, |row| row.waiting.into()),
        Column::new("status", Ty::Text, |row| {
            match row.blocked {
                Some(_) => "blocked",
                None => "ready",
            }
            .into()
        }),
        Column::new("head_entry_id", Ty::Text, |row| row.head.map(|id| id.to_string()).into()),
        Column::null("scheduled_at", Ty::Time),
        Column::new("blocked_on", Ty::Text, |row| {
            let blocked = row.blocked.as_ref();
            blocked.map(|_| "limit-key-concurrency").into()
        }),
        Column::new("blocked_on_json", Ty::Text, |row| blocked_json(row).into()),
        zero("invoker_concurrency_block_duration"),
        zero("throttling_rules_block_duration"),
        zero("invoker_throttling_block_duration"),
        zero("invoker_memory_block_duration"),
        Column::new("concurrency_rules_block_duration", Ty::Duration, |row| {
            let since = |blocked: &FullLevel| millis(blocked.since);
            row.blocked.as_ref().map_or(0, since).into()
        }),
        zero("lock_block_duration"),
        zero("deployment_concurrency_block_duration"),
    ]
}
