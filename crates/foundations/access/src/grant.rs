//! What the owner of a token may do, and where. Start at [`Grant::allows`].

use std::fmt;
use std::str::FromStr;

use abide_input::address::runner_name;

use crate::role::{Action, Role};
use crate::target::Target;

/// A role, for the whole cluster or for a part of it: `<role> [on <service>[/<handler>]] [in <scope>]`.
///
/// The role `runner` has the name of runners in place of a service, or a prefix of names: `runner on render-*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    role: Role,
    service: Option<String>,
    /// Only set with a service.
    handler: Option<String>,
    scope: Option<String>,
}

impl Grant {
    /// Whether the owner may do something with a target.
    pub fn allows(&self, action: Action, target: &Target<'_>) -> bool {
        let covers = match target {
            Target::Cluster => !self.is_limited(),
            Target::Anything => true,
            // A service can have the same name as runners, so the limited grants of other roles do not count.
            Target::Runners(name) => match &self.service {
                Some(pattern) if self.role == Role::Runner => {
                    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
                }
                _ => !self.is_limited(),
            },
            Target::Handler(handler) => {
                let is = |limit: &Option<String>, name: Option<&str>| limit.is_none() || limit.as_deref() == name;
                is(&self.service, Some(handler.service))
                    && is(&self.handler, handler.handler)
                    && is(&self.scope, handler.scope)
            }
        };
        covers && self.role.allows(action)
    }

    /// Whether it covers only a part of the cluster.
    pub const fn is_limited(&self) -> bool {
        self.service.is_some() || self.scope.is_some()
    }

    /// Whether it allows anything with services, which the role `runner` does not.
    pub(crate) fn is_for_services(&self) -> bool {
        self.role != Role::Runner
    }

    /// The service that it is limited to.
    pub fn service(&self) -> Option<&str> {
        self.service.as_deref()
    }

    /// The handler that it is limited to.
    pub fn handler(&self) -> Option<&str> {
        self.handler.as_deref()
    }

    /// The scope that it is limited to.
    pub fn scope(&self) -> Option<&str> {
        self.scope.as_deref()
    }
}

impl From<Role> for Grant {
    fn from(role: Role) -> Self {
        Self { role, service: None, handler: None, scope: None }
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.role)?;
        if let Some(service) = &self.service {
            write!(formatter, " on {service}")?;
        }
        if let Some(handler) = &self.handler {
            write!(formatter, "/{handler}")?;
        }
        if let Some(scope) = &self.scope {
            write!(formatter, " in {scope}")?;
        }
        Ok(())
    }
}

/// A text that is not a grant.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid grant '{0}': use '<role> [on <service>[/<handler>]] [in <scope>]' with the role caller, viewer, \
     developer, operator or admin, or 'runner [on <name or prefix*>]'"
)]
pub struct InvalidGrant(pub String);

impl FromStr for Grant {
    type Err = InvalidGrant;

    fn from_str(text: &str) -> Result<Self, InvalidGrant> {
        parse(text).ok_or_else(|| InvalidGrant(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<Grant> {
    let mut words = text.split_whitespace().peekable();
    let mut grant = Grant::from(words.next()?.parse::<Role>().ok()?);
    if words.next_if_eq(&"on").is_some() {
        let target = words.next()?;
        let (service, handler) = match target.split_once('/') {
            Some((service, handler)) => (service, Some(handler)),
            None => (target, None),
        };
        let is_valid = |name: &str| !name.is_empty() && !name.contains('/');
        if !is_valid(service) || !handler.is_none_or(is_valid) {
            return None;
        }
        grant.service = Some(service.to_owned());
        grant.handler = handler.map(str::to_owned);
    }
    if words.next_if_eq(&"in").is_some() {
        grant.scope = Some(words.next()?.to_owned());
    }
    let is_name = |pattern: &str| pattern == "*" || runner_name(pattern.strip_suffix('*').unwrap_or(pattern)).is_ok();
    let fits_role = grant.role != Role::Runner
        || grant.service.as_deref().is_none_or(is_name) && grant.handler.is_none() && grant.scope.is_none();
    (words.next().is_none() && fits_role).then_some(grant)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::target::Handler;

    #[test]
    fn a_grant_covers_what_it_names() {
        let target = |service, handler, scope| Target::Handler(Handler { service, handler, scope });
        let targets = [
            ("cluster", Target::Cluster),
            ("anything", Target::Anything),
            ("A", target("A", None, None)),
            ("A/x", target("A", Some("x"), None)),
            ("A/x in s", target("A", Some("x"), Some("s"))),
            ("A/y", target("A", Some("y"), None)),
            ("B/x in s", target("B", Some("x"), Some("s"))),
        ];
        for (grant, covered) in [
            ("caller", "cluster, anything, A, A/x, A/x in s, A/y, B/x in s"),
            ("caller on A", "anything, A, A/x, A/x in s, A/y"),
            ("caller on A/x", "anything, A/x, A/x in s"),
            ("caller in s", "anything, A/x in s, B/x in s"),
            ("caller on A/x in s", "anything, A/x in s"),
            ("viewer", ""),
        ] {
            let parsed: Grant = grant.parse().unwrap();
            let allowed = targets.iter().filter(|(_, target)| parsed.allows(Action::Call, target));
            let allowed: Vec<_> = allowed.map(|(name, _)| *name).collect();
            assert_eq!(allowed.join(", "), covered, "{grant}");
            assert_eq!(parsed.to_string(), grant);
        }
    }

    #[test]
    fn only_a_grant_for_its_name_lets_a_runner_connect() {
        for (grant, covered) in [
            ("runner", "render render-v1 pay"),
            ("runner on render-*", "render-v1"),
            ("runner on render", "render"),
            ("admin", "render render-v1 pay"),
            ("admin on render", ""),
            ("admin in render", ""),
            ("developer", ""),
        ] {
            let parsed: Grant = grant.parse().unwrap();
            let allowed = ["render", "render-v1", "pay"]
                .into_iter()
                .filter(|name| parsed.allows(Action::Serve, &Target::Runners(name)));
            assert_eq!(Vec::from_iter(allowed).join(" "), covered, "{grant}");
        }
    }

    #[test]
    fn invalid_grants_are_rejected() {
        for text in [
            "",
            "cook",
            "caller on",
            "caller on /x",
            "caller on A/",
            "caller on A/x/y",
            "caller in",
            "caller in s on A",
            "caller A",
            "runner on a*b",
            "runner on a/x",
            "runner in s",
        ] {
            assert_eq!(text.parse::<Grant>(), Err(InvalidGrant(text.to_owned())));
        }
    }
}
