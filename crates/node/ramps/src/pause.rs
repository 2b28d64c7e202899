//! The pauses that keep a ramp from gathering evidence. Start at [`Pauses::of`].

use abide_metadata::{Txn, View, keys};
use abide_schema::{RuleBook, Schema};
use abide_types::{DeploymentId, Timestamp};

/// What can pause a ramp, from one view of the metadata: whether the cluster is paused, and the rule book.
#[derive(Default)]
pub(crate) struct Pauses {
    is_cluster_paused: bool,
    rules_version: u64,
    /// The rule book. `None` if the stored rules cannot be decoded.
    rules: Option<RuleBook>,
}

/// Why the time of a stage does not pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The cluster was restored with `--paused`. The ramp neither changes nor contacts its candidate.
    Cluster,
    /// A rule stops invocations that the ramp compares. Failures that are already known can still roll the ramp back.
    Rule(&'static str),
}

impl Pauses {
    /// Reads the pause of the cluster and the rules from `view`. Decodes the rules only if they have changed.
    pub(crate) fn update(&mut self, view: &View) {
        self.is_cluster_paused = view.is_paused();
        let stored = view.raw(keys::LIMITS);
        let version = stored.map_or(0, |stored| stored.version);
        if self.rules.is_none() || self.rules_version != version {
            self.rules_version = version;
            self.rules = match stored {
                Some(stored) => RuleBook::from_json(&stored.value).ok(),
                None => Some(RuleBook::default()),
            };
        }
    }

    /// The pause that applies to the ramp of a candidate at `now`.
    pub(crate) fn of(&self, schema: &Schema, candidate: DeploymentId, now: Timestamp) -> Option<Pause> {
        match &self.rules {
            _ if self.is_cluster_paused => Some(Pause::Cluster),
            Some(rules) => rules.pause_of_ramp(schema, candidate, now).map(Pause::Rule),
            None => Some(Pause::Rule("the rules cannot be read")),
        }
    }

    /// A transaction that fails if the cluster is paused, or if an operator has changed the rules since the last
    /// update.
    pub(crate) fn unchanged(&self) -> Txn {
        Txn::new().expect(keys::PAUSED, 0).expect(keys::LIMITS, self.rules_version)
    }
}

impl Pause {
    /// The reason that users see.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Cluster => "the cluster is paused",
            Self::Rule(reason) => reason,
        }
    }
}
