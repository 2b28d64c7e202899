//! The backups of other histories that the last run has found, and what they show about the two clusters.

use abide_input::text::shell_word;
use abide_rpc::proto::cluster::Problem;
use abide_snapshots::{Fork, ForkCause};
use serde::{Deserialize, Serialize};

/// The code of the problem.
pub(crate) const FORKED: &str = "backups-forked";
/// The number of backups that the document names.
const NAMED_MAX: usize = 8;

/// A summary of the forks at the destination of the schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Forks {
    /// The latest first.
    named: Vec<Fork>,
    pub(super) count: usize,
}

impl Forks {
    /// Summarizes `all`, which has the oldest first.
    pub(super) fn of(all: &[Fork]) -> Self {
        Self { named: all.iter().rev().take(NAMED_MAX).cloned().collect(), count: all.len() }
    }

    pub(super) fn latest(&self) -> Option<&Fork> {
        self.named.first()
    }

    /// Forgets a deleted backup, so that the advice names another one before the next run.
    pub(super) fn remove(&mut self, id: &str) {
        if let Some(index) = self.named.iter().position(|fork| fork.id == id) {
            self.named.remove(index);
            self.count = self.count.saturating_sub(1);
        }
    }

    /// Adds to the problem which cluster is the copy, as far as the latest backup shows it.
    pub(crate) fn explain(&self, problem: &mut Problem, url: &str) {
        let Some(Fork { cause, address, .. }) = self.latest() else {
            return;
        };
        let other = address.as_ref().map_or_else(|| "another cluster".to_owned(), |at| format!("the cluster at {at}"));
        let explanation = match cause {
            ForkCause::Copy => format!("{other} is a copy of this one"),
            ForkCause::Original => format!("this cluster is a copy of {other}, or was recovered from it"),
            ForkCause::Replaced => "nodes that a recovery has replaced have run without this cluster".to_owned(),
            ForkCause::Recovered => format!("{other} was recovered from a copy of this one"),
            ForkCause::Restored => format!("{other} was restored from a backup of this one"),
            ForkCause::Unknown => "a copy of this cluster has run, or its data directories were put back".to_owned(),
        };
        problem.message = format!("{}: {explanation}", problem.message);
        problem.values.insert("cause".to_owned(), explanation);
        if *cause == ForkCause::Original {
            let url = shell_word(url);
            problem.advice = format!(
                "if the original serves your clients, run `abidectl backup schedule --off` here, and keep its backups; \
                 if this cluster has replaced it, delete those that `abidectl backup list --at {url}` marks; to continue \
                 with backups in any case, give this cluster another destination"
            );
        }
    }
}
