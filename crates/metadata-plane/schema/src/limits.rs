//! The rule book, which limits when attempts of invocations start: see `docs/guide/limits.md`.
//!
//! A rule has a [`Pattern`], and each subject that matches the pattern has counters of its own. For example, the
//! pattern `*` gives each scope its own limit. An invocation can have several subjects, such as its scope, its service
//! and its deployment. It counts for all of them, and for each subject the most specific rule applies. Start at
//! [`RuleBook::rule`].

mod inheritance;
mod pattern;
mod settings;

use std::collections::BTreeMap;
use std::fmt;

use abide_types::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::inheritance::RuleIntent;
pub use self::pattern::{Pattern, PatternError, SubjectKind};
pub use self::settings::{Limits, PauseMark};

/// One rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// The limits that the rule sets.
    #[serde(flatten)]
    pub limits: Limits,
    /// A description by its author.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Whether the rule is ignored.
    #[serde(default)]
    pub disabled: bool,
    /// The version of the rule book in which the rule last changed.
    pub version: u64,
    /// When the rule last changed, in milliseconds since the epoch.
    pub modified_at: u64,
}

impl Rule {
    fn has_settings_of(&self, other: &RuleChange) -> bool {
        self.limits == other.limits && self.description == other.description && self.disabled == other.disabled
    }
}

/// A condition for changing a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Precondition {
    /// Always holds.
    #[default]
    None,
    /// The rule has this version.
    Matches(u64),
    /// The rule does not exist.
    DoesNotExist,
}

impl Precondition {
    fn holds(self, actual: Option<u64>) -> bool {
        match self {
            Self::None => true,
            Self::Matches(version) => actual == Some(version),
            Self::DoesNotExist => actual.is_none(),
        }
    }
}

impl fmt::Display for Precondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Matches(version) => write!(f, "Matches(v{version})"),
            Self::DoesNotExist => f.write_str("DoesNotExist"),
        }
    }
}

/// A change to a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleChange {
    /// The pattern of the rule.
    pub pattern: Pattern,
    /// See [`Rule::limits`].
    pub limits: Limits,
    /// See [`Rule::description`].
    pub description: Option<String>,
    /// See [`Rule::disabled`].
    pub disabled: bool,
    /// The condition for the change.
    pub precondition: Precondition,
}

/// The condition for a change does not hold.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("rule precondition {precondition} for pattern {pattern} failed (actual version: {})", shown(.actual))]
pub struct PreconditionFailed {
    /// The pattern of the rule.
    pub pattern: Pattern,
    /// The condition.
    pub precondition: Precondition,
    /// The current version of the rule.
    pub actual: Option<u64>,
}

fn shown(version: &Option<u64>) -> String {
    match version {
        Some(version) => format!("Some(v{version})"),
        None => "None".to_owned(),
    }
}

/// Why a stored rule book is invalid.
#[derive(Debug, thiserror::Error)]
pub enum RuleBookError {
    /// The JSON does not match the format.
    #[error("invalid rule book")]
    Json(#[from] serde_json::Error),
    /// A pattern is invalid.
    #[error("invalid pattern '{pattern}' in the rule book")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The cause.
        source: PatternError,
    },
}

/// All rules, with a version that every change increments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuleBook {
    version: u64,
    rules: BTreeMap<Pattern, Rule>,
}

#[derive(Serialize, Deserialize)]
struct BookDoc {
    version: u64,
    rules: BTreeMap<String, Rule>,
}

impl RuleBook {
    /// Decodes a stored rule book.
    pub fn from_json(json: &[u8]) -> Result<Self, RuleBookError> {
        let doc: BookDoc = serde_json::from_slice(json)?;
        let rules = doc.rules.into_iter().map(|(pattern, rule)| {
            let parsed = pattern.parse();
            let parsed = parsed.map_err(|source| RuleBookError::Pattern { pattern, source })?;
            Ok((parsed, rule))
        });
        Ok(Self { version: doc.version, rules: rules.collect::<Result<_, RuleBookError>>()? })
    }

    /// Encodes the rule book.
    pub fn to_json(&self) -> Vec<u8> {
        let rules = self.rules.iter().map(|(pattern, rule)| (pattern.to_string(), rule.clone()));
        let doc = BookDoc { version: self.version, rules: rules.collect() };
        serde_json::to_vec(&doc).expect("strings and numbers always serialize")
    }

    /// The version, which every change increments.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The rules, by pattern.
    pub fn rules(&self) -> impl Iterator<Item = (&Pattern, &Rule)> {
        self.rules.iter()
    }

    /// The rule with exactly this pattern.
    pub fn get(&self, pattern: &Pattern) -> Option<&Rule> {
        self.rules.get(pattern)
    }

    /// The most specific enabled rule that matches a subject; see [`Pattern`]. A name in an earlier part of a pattern
    /// is more specific than one in a later part. For the subject `a/b`, the order is `a/b`, `a/*`, `*/b`, `*/*`.
    ///
    /// That rule can inherit its limits; see [`Self::limiting_rule`] and [`Self::pausing_rule`].
    pub fn rule(&self, subject: &str) -> Option<(&Pattern, &Rule)> {
        self.matching(subject).next()
    }

    /// Whether any enabled rule applies to a key, service, handler, deployment or client, instead of a scope.
    pub fn has_subjects(&self) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|(pattern, rule)| !rule.disabled && pattern.kind() != SubjectKind::Scope)
    }

    /// Whether this book has an enabled rule that was missing or disabled in `former`. Rules for scopes are ignored.
    pub fn adds_subjects(&self, former: &Self) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|(pattern, rule)| {
            let was_in_force = former.rules.get(pattern).is_some_and(|rule| !rule.disabled);
            !rule.disabled && !was_in_force && pattern.kind() != SubjectKind::Scope
        })
    }

    /// Returns the rule book with all of the changes applied, or an error and none of them. A
    /// change without effect keeps the version of the rule.
    pub fn with(&self, changes: &[RuleChange], now: Timestamp) -> Result<Self, PreconditionFailed> {
        let mut next = self.clone();
        for change in changes {
            self.check(&change.pattern, change.precondition)?;
            let rule = Rule {
                limits: change.limits.clone(),
                description: change.description.clone(),
                disabled: change.disabled,
                version: self.version + 1,
                modified_at: now.0,
            };
            match next.rules.get_mut(&change.pattern) {
                Some(known) if known.has_settings_of(change) => {}
                Some(known) => *known = rule,
                None => drop(next.rules.insert(change.pattern.clone(), rule)),
            }
            // Remove a rule without limits if its kind has no wildcards, so that resuming a service leaves nothing
            // behind. An empty rule for a scope, key or client is kept, because it overrides less specific rules.
            if !change.pattern.kind().has_wildcards() && change.limits == Limits::default() {
                next.rules.remove(&change.pattern);
            }
        }
        Ok(next.counted(self))
    }

    /// Returns the rule book without the given rules, and the removed rules. A rule is only removed
    /// if it has the expected version.
    pub fn without(&self, removals: &[(Pattern, Option<u64>)]) -> Result<(Self, Vec<Pattern>), PreconditionFailed> {
        let mut next = self.clone();
        let mut removed = Vec::new();
        for (pattern, expected) in removals {
            if let Some(version) = expected {
                self.check(pattern, Precondition::Matches(*version))?;
            }
            if next.rules.remove(pattern).is_some() {
                removed.push(pattern.clone());
            }
        }
        Ok((next.counted(self), removed))
    }

    /// The enabled rules that match a subject, the most specific one first.
    fn matching<'a>(&'a self, subject: &str) -> impl Iterator<Item = (&'a Pattern, &'a Rule)> + use<'a> {
        let rules = Pattern::matching(subject).into_iter().filter_map(|pattern| self.rules.get_key_value(&pattern));
        rules.filter(|(_, rule)| !rule.disabled)
    }

    fn check(&self, pattern: &Pattern, precondition: Precondition) -> Result<(), PreconditionFailed> {
        let actual = self.rules.get(pattern).map(|rule| rule.version);
        if precondition.holds(actual) {
            return Ok(());
        }
        Err(PreconditionFailed { pattern: pattern.clone(), precondition, actual })
    }

    fn counted(mut self, before: &Self) -> Self {
        if self.rules != before.rules {
            self.version = before.version + 1;
        }
        self
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    fn change(pattern: &str, limit: u32) -> RuleChange {
        RuleChange {
            pattern: pattern.parse().unwrap(),
            limits: Limits { concurrency: NonZeroU32::new(limit), ..Limits::default() },
            description: None,
            disabled: false,
            precondition: Precondition::None,
        }
    }

    fn book(rules: &[(&str, u32)]) -> RuleBook {
        let changes: Vec<_> = rules.iter().map(|(pattern, limit)| change(pattern, *limit)).collect();
        RuleBook::default().with(&changes, Timestamp(5)).unwrap()
    }

    #[test]
    fn the_most_specific_rule_of_each_depth_applies() {
        let book = book(&[
            ("*", 10),
            ("p", 9),
            ("p/*", 1),
            ("*/k", 2),
            ("*/*", 3),
            ("p/*/z", 4),
            ("p/k/*", 5),
            ("*/k/z", 6),
            ("free", 0),
        ]);
        let limit = |level: &str| {
            let (pattern, rule) = book.rule(level)?;
            Some(format!("{} by {pattern}", rule.limits.concurrency?))
        };
        let table = [
            ("p", Some("9 by p")),
            ("q", Some("10 by *")),
            ("free", None),
            ("p/k", Some("1 by p/*")),
            ("q/k", Some("2 by */k")),
            ("q/m", Some("3 by */*")),
            ("p/k/z", Some("5 by p/k/*")),
            ("p/m/z", Some("4 by p/*/z")),
            ("q/k/z", Some("6 by */k/z")),
            ("q/m/z", None),
        ];
        for (level, expected) in table {
            assert_eq!(limit(level).as_deref(), expected, "{level}");
        }
    }

    #[test]
    fn changes_are_atomic_and_increment_the_version() {
        let first = book(&[("a", 1), ("b", 1)]);
        assert_eq!(first.version(), 1);
        let same = first.with(&[change("a", 1)], Timestamp(9)).unwrap();
        assert_eq!(same, first);
        let second = first.with(&[change("a", 2)], Timestamp(9)).unwrap();
        let rule = second.get(&"a".parse().unwrap()).unwrap();
        assert_eq!((second.version(), rule.version, rule.modified_at), (2, 2, 9));

        let refused = RuleChange { precondition: Precondition::Matches(7), ..change("b", 3) };
        let refused = second.with(&[change("c", 1), refused], Timestamp(9));
        assert_eq!(
            refused.unwrap_err().to_string(),
            "rule precondition Matches(v7) for pattern b failed (actual version: Some(v1))"
        );
        let (third, removed) =
            second.without(&[("a".parse().unwrap(), Some(2)), ("z".parse().unwrap(), None)]).unwrap();
        assert_eq!(removed, ["a".parse().unwrap()]);
        assert_eq!(third.version(), 3);
        assert_eq!(RuleBook::from_json(&third.to_json()).unwrap(), third);
    }

    #[test]
    fn rules_apply_to_keys_and_services() {
        let book = book(&[("key:S/*", 2), ("key:S/a", 1), ("service:S", 3)]);
        let found = |subject: &str| book.rule(subject).map(|(pattern, _)| pattern.to_string());
        let table = [
            ("key:S/a", Some("key:S/a")),
            ("key:S/b/c", Some("key:S/*")),
            ("key:T/a", None),
            ("service:S", Some("service:S")),
            ("service:S/run", None),
        ];
        for (subject, expected) in table {
            assert_eq!(found(subject).as_deref(), expected, "{subject}");
        }
        assert!(book.has_subjects());
        assert!(!RuleBook::default().has_subjects());
    }

    #[test]
    fn a_rule_for_all_clients_has_exceptions() {
        let book = book(&[("client:*", 2), ("client:vip", 0)]);
        let limit = |subject: &str| Some(book.rule(subject)?.1.limits.concurrency);
        assert_eq!(limit("client:shop"), Some(NonZeroU32::new(2)));
        assert_eq!(limit("client:vip"), Some(None));
        assert!(book.adds_subjects(&RuleBook::default()) && !book.adds_subjects(&book));
    }

    #[test]
    fn a_service_without_limits_has_no_rule() {
        let book = book(&[("service:S", 1), ("a", 0), ("service:T", 0)]);
        let patterns: Vec<&str> = book.rules().map(|(pattern, _)| pattern.as_str()).collect();
        assert_eq!(patterns, ["a", "service:S"]);
    }

    #[test]
    fn stored_rules_of_earlier_versions_are_read() {
        let stored = br#"{"version":3,"rules":{"a":{"concurrency":2,"disabled":false,"version":3,"modified_at":7}}}"#;
        let book = RuleBook::from_json(stored).unwrap();
        assert_eq!(book.to_json(), stored);
    }
}
