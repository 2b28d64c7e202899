//! Remembers how quick the recent commits of a node could be, to tell a slower link or disk from an overload.
//!
//! Both make commits slow. In an overload, however, the congestion windows shrink, the queues empty, and some commits
//! are quick again. If no commit has been quick for seconds, the path itself has become slower.
//!
//! The leaders of a node count together if their commits take the same path. One that has been idle can thus judge its
//! first commit. Start at [`QuickestCommits::observe`].

use std::time::Duration;

use abide_clock::Instant;
use abide_clock::random::HashMap;
use abide_types::NodeId;

use crate::fair_queue::identify;

/// A commit is remembered for one or two periods.
const PERIOD: Duration = Duration::from_secs(2);

/// Identifies the replicas that a leader can reach. When its nearest one dies, earlier commits say nothing any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CommitPath(u64);

impl CommitPath {
    /// The path to these replicas, whatever their order.
    pub fn to(replicas: impl IntoIterator<Item = NodeId>) -> Self {
        Self(replicas.into_iter().fold(0, |path, node| path ^ identify(node)))
    }
}

/// The quickest recent commit on each path of a node.
#[derive(Debug, Default)]
pub(crate) struct QuickestCommits {
    period_ends: Option<Instant>,
    current: HashMap<CommitPath, Duration>,
    previous: HashMap<CommitPath, Duration>,
}

impl QuickestCommits {
    /// Notes a commit, and returns the time of the quickest recent one on its path.
    pub(crate) fn observe(&mut self, path: CommitPath, took: Duration, now: Instant) -> Duration {
        if let Some(ended) = self.period_ends.take_if(|at| *at <= now) {
            self.previous = std::mem::take(&mut self.current);
            if ended + PERIOD <= now {
                self.previous.clear();
            }
        }
        self.period_ends.get_or_insert(now + PERIOD);
        let current = self.current.entry(path).or_insert(took);
        *current = took.min(*current);
        self.previous.get(&path).map_or(*current, |previous| (*previous).min(*current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_commit_counts_for_a_few_seconds_and_only_on_its_path() {
        let mut commits = QuickestCommits::default();
        let begun = abide_clock::now();
        let mut observe = |nodes: &[u32], millis, second| {
            let path = CommitPath::to(nodes.iter().copied().map(NodeId));
            commits.observe(path, Duration::from_millis(millis), begun + Duration::from_secs(second)).as_millis()
        };
        assert_eq!(observe(&[1, 2, 3], 1, 0), 1);
        assert_eq!(observe(&[1, 3], 100, 0), 100);
        assert_eq!([1, 2, 3, 4].map(|second| observe(&[3, 1, 2], 200, second)), [1, 1, 1, 200]);
        assert_eq!(observe(&[1, 2, 3], 300, 60), 300);
    }
}
