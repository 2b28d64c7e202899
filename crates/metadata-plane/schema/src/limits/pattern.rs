//! Patterns select what a rule applies to.
//!
//! A *subject* is one thing with its own counters. Its name is a scope with up to two levels of a limit key
//! (`tenant/a`), or a kind and a name: `service:S`, `service:S/handler`, `key:S/k`, `deployment:D`, `client:C`.
//! `key:S/k` is that key in all scopes, and `key:S@tenant/k` in only one.

use std::fmt;
use std::str::FromStr;

use abide_types::{DeploymentId, NameError, check_name};

/// The maximum number of parts in a pattern for scopes.
const PARTS_MAX: usize = 3;
const ANY: &str = "*";
/// The maximum length of a pattern that begins with a kind, such as `service:`. A longer one is taken for a mistake.
const SUBJECT_BYTES_MAX: usize = 1024;

/// What a rule applies to: `scope[/level1[/level2]]`, where each part is a name or `*`, or the name of a service,
/// handler, key, deployment or client.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Pattern(String);

/// Why a pattern is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern is empty.
    #[error("pattern cannot be empty")]
    Empty,
    /// The pattern has more than three parts.
    #[error("too many path components (max {PARTS_MAX})")]
    Parts,
    /// A part is invalid.
    #[error("invalid component: {0}")]
    Part(#[from] NameError),
    /// The pattern has the form `kind:name`, but the kind is unknown or the name is invalid.
    #[error(
        "invalid subject: use `service:S`, `service:S/handler`, `key:S/k`, `key:S/*`, `deployment:dp_…`, \
         `client:C` or `client:*`"
    )]
    Subject,
}

/// The kind of thing that a rule counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubjectKind {
    /// A scope or limit key. Belongs to one partition.
    Scope,
    /// The key of an object or workflow. Belongs to one partition.
    Key,
    /// A service or one of its handlers. All partitions run it.
    Service,
    /// A deployment. All partitions call it.
    Deployment,
    /// The sender of requests. All partitions run its invocations.
    Client,
}

impl SubjectKind {
    /// The kind of a subject or pattern.
    pub fn of(name: &str) -> Self {
        match name.split_once(':') {
            Some(("service", _)) => Self::Service,
            Some(("deployment", _)) => Self::Deployment,
            Some(("key", _)) => Self::Key,
            Some(("client", _)) => Self::Client,
            _ => Self::Scope,
        }
    }

    /// Whether several partitions run invocations of one subject.
    pub fn spans_partitions(self) -> bool {
        matches!(self, Self::Service | Self::Deployment | Self::Client)
    }

    /// Whether one pattern can match several subjects of this kind.
    pub fn has_wildcards(self) -> bool {
        matches!(self, Self::Scope | Self::Key | Self::Client)
    }
}

impl Pattern {
    /// The pattern as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The kind of the subjects that the pattern matches.
    pub fn kind(&self) -> SubjectKind {
        SubjectKind::of(&self.0)
    }

    /// Whether the pattern has `*` in place of a name, so that it matches several subjects.
    pub fn has_wildcard(&self) -> bool {
        match self.kind() {
            SubjectKind::Scope => self.0.split('/').any(|name| name == ANY),
            SubjectKind::Key => self.0.split_once('/').is_some_and(|(_, key)| key == ANY),
            SubjectKind::Client => self.0.strip_prefix("client:") == Some(ANY),
            SubjectKind::Service | SubjectKind::Deployment => false,
        }
    }

    /// The service of a pattern for a service, a handler or a key.
    pub fn service(&self) -> Option<&str> {
        let name = self.0.strip_prefix("service:").or(self.0.strip_prefix("key:"))?;
        name.split(['@', '/']).next()
    }

    /// The handler of a pattern for a handler.
    pub fn handler(&self) -> Option<&str> {
        self.0.strip_prefix("service:")?.split('/').nth(1)
    }

    /// The scope that the pattern names, which can be `*`.
    pub fn scope(&self) -> Option<&str> {
        let first = self.0.split('/').next()?;
        match self.kind() {
            SubjectKind::Scope => Some(first),
            SubjectKind::Key => first.split_once('@').map(|(_, scope)| scope),
            SubjectKind::Service | SubjectKind::Deployment | SubjectKind::Client => None,
        }
    }

    /// The patterns that match a subject, the most specific one first.
    pub(super) fn matching(subject: &str) -> Vec<Self> {
        match SubjectKind::of(subject) {
            SubjectKind::Service | SubjectKind::Deployment => vec![Self(subject.to_owned())],
            SubjectKind::Key => {
                let service = subject.split('/').next().unwrap_or_default();
                vec![Self(subject.to_owned()), Self(format!("{service}/{ANY}"))]
            }
            SubjectKind::Client => vec![Self(subject.to_owned()), Self(format!("client:{ANY}"))],
            SubjectKind::Scope => Self::matching_scope(subject),
        }
    }

    fn matching_scope(subject: &str) -> Vec<Self> {
        let names: Vec<&str> = subject.split('/').collect();
        // Each bit marks a wildcard; the highest used bit stands for the first part. Counting up
        // goes from the most to the least specific pattern.
        let patterns = (0..1u32 << names.len().min(PARTS_MAX)).map(|wild| {
            let parts = names.iter().enumerate().map(|(index, name)| {
                let bit = names.len() - 1 - index;
                if wild >> bit & 1 == 1 { ANY } else { name }
            });
            Self(parts.collect::<Vec<_>>().join("/"))
        });
        patterns.collect()
    }
}

impl FromStr for Pattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        if text.is_empty() {
            return Err(PatternError::Empty);
        }
        if let Some((kind, name)) = text.split_once(':') {
            let is_valid = is_subject(kind, name) && text.len() <= SUBJECT_BYTES_MAX;
            return is_valid.then(|| Self(text.to_owned())).ok_or(PatternError::Subject);
        }
        let text = text.strip_suffix('/').unwrap_or(text);
        let mut parts = text.split('/');
        for part in parts.by_ref().take(PARTS_MAX) {
            if part != ANY {
                check_name(part)?;
            }
        }
        match parts.next() {
            Some(_) => Err(PatternError::Parts),
            None => Ok(Self(text.to_owned())),
        }
    }
}

/// Whether `kind:name` is the name of a subject.
fn is_subject(kind: &str, name: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && !name.contains(['/', '*', ' ']);
    match kind {
        "service" => name.split('/').count() <= 2 && name.split('/').all(is_name),
        // A key can contain any character.
        "key" => name.split_once('/').is_some_and(|(service, _)| is_name(service)),
        "deployment" => name.parse::<DeploymentId>().is_ok(),
        // The name of a client comes from an identity provider, and can contain any character.
        "client" => !name.is_empty(),
        _ => false,
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_checked() {
        let refused = |text: &str| text.parse::<Pattern>().unwrap_err().to_string();
        assert_eq!(refused(""), "pattern cannot be empty");
        assert_eq!(refused("a/b/c/d"), "too many path components (max 3)");
        assert_eq!(refused("a//b"), "invalid component: value cannot be empty");
        assert!(refused("a b").starts_with("invalid component: value contains"));
        assert_eq!("a/*/".parse::<Pattern>().unwrap().as_str(), "a/*");
    }

    #[test]
    fn subjects_have_a_kind_and_a_name() {
        let kind = |text: &str| text.parse::<Pattern>().ok().map(|pattern| pattern.kind());
        for valid in ["service:Shop", "service:my.Shop/order"] {
            assert_eq!(kind(valid), Some(SubjectKind::Service), "{valid}");
        }
        for valid in ["key:Shop/a", "key:Shop/*", "key:Shop/a/b c:d"] {
            assert_eq!(kind(valid), Some(SubjectKind::Key), "{valid}");
        }
        for valid in ["client:shop", "client:*", "client:auth0|5 a/b"] {
            assert_eq!(kind(valid), Some(SubjectKind::Client), "{valid}");
        }
        for invalid in ["service:", "service:a/b/c", "service:*", "key:Shop", "deployment:1", "client:", "x:y"] {
            assert_eq!(kind(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_pattern_names_its_service_handler_and_scope() {
        for (text, expected) in [
            ("acme/a", [None, None, Some("acme")]),
            ("service:Shop/order", [Some("Shop"), Some("order"), None]),
            ("key:Shop/ada@example.org", [Some("Shop"), None, None]),
            ("key:Shop@acme/ada@example.org", [Some("Shop"), None, Some("acme")]),
            ("client:ada@example.org", [None, None, None]),
        ] {
            let pattern: Pattern = text.parse().unwrap();
            assert_eq!([pattern.service(), pattern.handler(), pattern.scope()], expected, "{text}");
        }
    }
}
