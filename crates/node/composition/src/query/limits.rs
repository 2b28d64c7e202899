//! The limits behind SQL tables: the rules, and the current use of each scope and rule.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_metadata::{Metadata, keys};
use abide_partition_client::PartitionClient;
use abide_partition_client::concurrency::{ConcurrencyState, LevelState};
use abide_query::{ConcurrencyLimits, Rule, RuleUse, UserLimit};
use abide_schema::RuleBook;
use abide_types::{Timestamp, partition_range};
use async_trait::async_trait;
use tokio::time::timeout;

/// How long a query about rules waits for their current use.
const USE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads rules from this node's view of the metadata, and the current use from the leaders of the partitions.
pub(crate) struct ClusterLimits {
    pub(crate) metadata: Metadata,
    pub(crate) partitions: PartitionClient,
}

#[async_trait]
impl ConcurrencyLimits for ClusterLimits {
    async fn rules(&self) -> Result<Vec<Rule>, String> {
        let view = self.metadata.view();
        let Some(stored) = view.raw(keys::LIMITS) else {
            return Ok(Vec::new());
        };
        let mut book = RuleBook::from_json(&stored.value).map_err(|error| error.to_string())?;
        let now = Timestamp::from_system(abide_clock::time_of_day());
        // They are stored until the next change of a rule.
        book.remove_ended_pauses(now);
        let mut uses = BTreeMap::<String, RuleUse>::new();
        if book.rules().next().is_some() {
            // The rules are known even if a partition does not answer.
            let states = timeout(USE_TIMEOUT, self.queues()).await;
            let states = states.map_or_else(|_| Vec::new(), Result::unwrap_or_default);
            for level in states.into_iter().flat_map(|state| state.levels) {
                if let Some(rule) = &level.rule {
                    uses.entry(rule.clone()).or_default().add(&level, now);
                }
            }
        }
        let rules = book.rules().map(|(pattern, rule)| {
            let limits = &rule.limits;
            Rule {
                pattern: pattern.to_string(),
                concurrency: limits.concurrency.map(Into::into),
                description: rule.description.clone(),
                disabled: rule.disabled,
                version: u32::try_from(rule.version).unwrap_or(u32::MAX),
                last_modified: Some(Timestamp(rule.modified_at)),
                rate: limits.rate.map(|rate| rate.to_string()),
                burst: limits.burst.map(Into::into),
                priority: limits.priority,
                count_callbacks: limits.count_callbacks,
                paused: limits.paused,
                closed_until: limits.closed_until.map(Timestamp),
                inherits: limits.inherits(),
                usage: uses.remove(pattern.as_str()).unwrap_or_default(),
            }
        });
        Ok(rules.collect())
    }

    async fn user_limits(&self) -> Result<Vec<UserLimit>, String> {
        let states = self.queues().await?;
        let count = u16::try_from(states.len()).unwrap_or(u16::MAX);
        Ok(states.into_iter().flat_map(|state| limits(state, count)).collect())
    }

    async fn queues(&self) -> Result<Vec<ConcurrencyState>, String> {
        let states = self.partitions.concurrency().await;
        states.map_err(|error| error.to_string())
    }
}

fn limits(state: ConcurrencyState, partitions: u16) -> Vec<UserLimit> {
    let partition_key = partition_range(state.partition, partitions).start().0;
    // Other subjects have a kind, as in `service:S`.
    let levels = state.levels.into_iter();
    let levels = levels.filter(|level| !level.name.contains(':'));
    levels.map(|level| limit(partition_key, level)).collect()
}

fn limit(partition_key: u64, state: LevelState) -> UserLimit {
    let mut names = state.name.split('/').map(str::to_owned);
    let scope = names.next().unwrap_or_default();
    let l1 = names.next();
    let l2 = names.next();
    let level = match (&l1, &l2) {
        (None, _) => "Scope",
        (Some(_), None) => "Level1",
        (Some(_), Some(_)) => "Level2",
    };
    let concurrency_limit = state.limit;
    UserLimit {
        partition_key,
        scope,
        l1,
        l2,
        level,
        usage: state.running,
        concurrency_limit,
        rule_pattern: state.rule,
        available: concurrency_limit.map(|limit| limit.saturating_sub(state.running)),
        num_waiters: state.blocked.into(),
    }
}
