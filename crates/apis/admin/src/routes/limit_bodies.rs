//! The JSON of rules.

use std::num::NonZeroU32;
use std::str::FromStr;

use abide_input::names::closest;
use abide_input::number::has_point_of_thousands;
use abide_input::text::shell_word;
use abide_input::time::Direction;
use abide_schema::{Limits, Pattern, Precondition, Rate, Rule, RuleBook, RuleChange, RuleIntent, Schema};
use abide_types::{ServiceKind, Timestamp};
use jiff::tz::TimeZone;
use serde::{Deserialize, Deserializer, Serialize, de};
use utoipa::ToSchema;

use super::bodies::time;
use super::values::Moment;
use crate::error::AdminError;

/// What happens to the settings that a request does not mention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Missing {
    /// They get their defaults, except that clients which only know concurrency leave the other limits alone.
    Reset,
    /// They keep their values.
    Keep,
}

/// A rule in a request.
// The fields of `limits` can also stand beside it.
#[derive(Deserialize, ToSchema)]
#[schema(as = UpsertRuleRequest)]
pub(super) struct RuleRequest {
    /// `*`, `scope[/level1[/level2]]`, `key:S/k`, `service:S[/handler]`, `deployment:ID` or `client:NAME`.
    #[serde(deserialize_with = "pattern")]
    #[schema(value_type = String)]
    pattern: Pattern,
    #[serde(default)]
    limits: LimitsRequest,
    #[serde(default, deserialize_with = "present")]
    #[schema(ignore, value_type = Option<u32>)]
    concurrency: Option<Option<NonZeroU32>>,
    #[serde(default, deserialize_with = "present")]
    #[schema(ignore, value_type = Option<String>)]
    rate: Option<Option<WrittenRate>>,
    #[serde(default, deserialize_with = "present")]
    #[schema(ignore, value_type = Option<u32>)]
    burst: Option<Option<NonZeroU32>>,
    /// Head start over other waiting invocations, in seconds.
    #[serde(default)]
    #[schema(nullable = false)]
    priority: Option<u32>,
    /// Whether handlers that wait for a promise, an awakeable or a signal count toward `concurrency`.
    #[serde(default)]
    #[schema(nullable = false)]
    count_callbacks: Option<bool>,
    /// Whether nothing starts until the subject is resumed.
    #[serde(default)]
    #[schema(nullable = false)]
    paused: Option<bool>,
    /// Nothing starts before this time.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<String>, format = DateTime)]
    closed_until: Option<Option<Moment>>,
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<String>)]
    description: Option<Option<String>>,
    #[serde(default)]
    #[schema(nullable = false)]
    disabled: Option<bool>,
    #[serde(default)]
    precondition: PreconditionBody,
}

#[derive(Default, Deserialize, ToSchema)]
#[schema(as = UserLimits)]
struct LimitsRequest {
    /// Maximum number of concurrent invocations; null means no limit.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<u32>, minimum = 1)]
    concurrency: Option<Option<NonZeroU32>>,
    /// Number of starts in a period, such as `100/second` or `1000/day`.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<String>)]
    rate: Option<Option<WrittenRate>>,
    /// Number of starts at once after a quiet time.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<u32>, minimum = 1)]
    burst: Option<Option<NonZeroU32>>,
}

/// A rate, and whether its text can have another meaning.
#[derive(Clone, Copy)]
struct WrittenRate {
    rate: Rate,
    is_doubtful: bool,
}

impl<'de> Deserialize<'de> for WrittenRate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Ok(Self { rate: text.parse().map_err(de::Error::custom)?, is_doubtful: has_point_of_thousands(&text) })
    }
}

#[derive(Default, Deserialize, ToSchema)]
#[schema(as = Precondition)]
#[serde(tag = "type", rename_all = "snake_case")]
enum PreconditionBody {
    #[default]
    None,
    Matches {
        version: u64,
    },
    DoesNotExist,
}

/// Distinguishes `null`, which becomes `Some(None)`, from a missing field.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

pub(super) fn pattern<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Pattern, D::Error> {
    let text = String::deserialize(deserializer)?;
    Pattern::from_str(text.trim_start()).map_err(de::Error::custom)
}

impl RuleRequest {
    /// What the sender probably does not mean.
    pub(super) fn warnings(&self, schema: &Schema, now: Timestamp) -> impl Iterator<Item = String> + use<> {
        let rate = self.rate().flatten().filter(|rate| rate.is_doubtful);
        let rate = rate.map(|WrittenRate { rate, .. }| {
            format!("the rate is {rate}, because a point starts a fraction; write thousands without it")
        });
        let until = self.closed_until().flatten().filter(|until| *until < now);
        let until = until.map(|until| {
            let until = abide_calendar::text_of(until);
            format!("{until} is in the past, so it pauses nothing; use a later time, such as `2h`")
        });
        let mismatch = self.mismatch(schema).filter(|_| self.disabled != Some(true));
        [mismatch, rate, until].into_iter().flatten()
    }

    /// Whether the request begins a pause.
    fn pauses(&self) -> bool {
        self.paused == Some(true) || self.closed_until().flatten().is_some()
    }

    /// Whether the request ends a pause.
    fn resumes(&self) -> bool {
        self.paused == Some(false)
    }

    /// What the sender wants to achieve. A limit that is `null` counts as set, because that is how to exempt a subject.
    pub(super) fn intent(&self, missing: Missing) -> RuleIntent {
        let names_limit = self.limits.concurrency.or(self.concurrency).is_some()
            || self.rate().is_some()
            || self.limits.burst.or(self.burst).is_some()
            || self.priority.is_some()
            || self.count_callbacks.is_some();
        if names_limit {
            return RuleIntent::SetLimits;
        }
        if self.pauses() {
            return RuleIntent::Pause;
        }
        let ends_pause = self.resumes() || self.closed_until.is_some();
        match missing {
            Missing::Keep if ends_pause => RuleIntent::Resume,
            Missing::Reset if !ends_pause => RuleIntent::SetLimits,
            Missing::Keep | Missing::Reset => RuleIntent::Other,
        }
    }

    /// Warns if the request has left a pause in `book` that has no mark, and therefore changes a limit.
    pub(super) fn unmarked_pause_warning(&self, book: &RuleBook) -> Option<String> {
        let pattern = &self.pattern;
        book.get(pattern).filter(|rule| rule.limits.is_unmarked_pause())?;
        let (wider, _) = book.wider_rules(pattern).next()?;
        Some(format!(
            "`{pattern}` was paused by an earlier release, so `{wider}` does not apply to it until you resume it, \
             even after a timed pause; resuming also deletes an exemption, so set that again"
        ))
    }

    fn rate(&self) -> Option<Option<WrittenRate>> {
        self.limits.rate.or(self.rate)
    }

    fn closed_until(&self) -> Option<Option<Timestamp>> {
        let until = self.closed_until.as_ref()?.as_ref();
        Some(until.and_then(|until| until.in_zone(TimeZone::UTC, Direction::Future).ok()))
    }

    /// Why the rule probably does not apply to what its sender means.
    pub(super) fn mismatch(&self, schema: &Schema) -> Option<String> {
        let pattern = self.pattern.as_str();
        let (kind, subject) = pattern.split_once(':').unwrap_or(("", pattern));
        let ends: &[char] = if kind == "key" { &['@', '/'] } else { &['/'] };
        let (name, rest) = subject.split_at(subject.find(ends).unwrap_or(subject.len()));
        let mut services = schema.services().map(|service| &*service.name);
        let hint = |kind: &str, name: &str, rest: &str| format!("; did you mean `{kind}:{name}{rest}`?");
        match (kind, schema.service(name).ok()) {
            ("", _) => services.find(|service| service.eq_ignore_ascii_case(name)).map(|service| {
                let hint = hint("service", service, rest);
                format!("`{pattern}` is a scope, and matches only invocations that are sent with it{hint}")
            }),
            ("service" | "key", None) => {
                let hint = closest(name, services).map(|service| hint(kind, service, rest));
                Some(format!("no service `{name}` is registered{}", hint.unwrap_or_default()))
            }
            ("service", Some(_)) => {
                let handler = rest.strip_prefix('/')?;
                schema.resolve(name, handler).err()?;
                Some(format!("the service `{name}` has no handler `{handler}`"))
            }
            ("deployment", _) => {
                let is_known = schema.deployments().any(|deployment| deployment.id.to_string() == name);
                (!is_known).then(|| format!("no deployment `{name}` is registered"))
            }
            ("key", Some(service)) if service.kind == ServiceKind::Service => {
                Some(format!("the service `{name}` has no keys{}", hint("service", name, "")))
            }
            ("key", Some(_)) => {
                let error = abide_service_protocol::scope::check(self.pattern.scope(), None).err()?;
                Some(format!("`{pattern}` matches no invocation: {error}"))
            }
            _ => None,
        }
    }

    /// The change of `book` that the request asks for.
    pub(super) fn change(&self, book: &RuleBook, missing: Missing) -> Result<RuleChange, AdminError> {
        let known = book.get(&self.pattern);
        let limits = known.map(|rule| rule.limits.clone()).unwrap_or_default();
        let kept = known.filter(|_| missing == Missing::Keep);
        let closed_until = self.closed_until().map_or(limits.closed_until, |until| until.map(|at| at.0));
        let limits = Limits {
            concurrency: self
                .limits
                .concurrency
                .or(self.concurrency)
                .unwrap_or_else(|| kept.and_then(|rule| rule.limits.concurrency)),
            rate: self.rate().map_or(limits.rate, |written| written.map(|written| written.rate)),
            burst: self.limits.burst.or(self.burst).unwrap_or(limits.burst),
            priority: self.priority.unwrap_or(limits.priority),
            count_callbacks: self.count_callbacks.unwrap_or(limits.count_callbacks),
            paused: self.paused.unwrap_or(limits.paused),
            closed_until,
            pause_mark: limits.pause_mark,
        };
        if limits.burst.is_some() && limits.rate.is_none() {
            // It would have no effect.
            return Err(AdminError::Field { field: "limits", reason: "a burst needs a rate".to_owned() });
        }
        let was_disabled = kept.is_some_and(|rule| rule.disabled);
        if was_disabled && self.disabled.is_none() && self.pauses() {
            let reason = format!(
                "the rule is disabled, so the pause would have no effect; enable the rule in the same request, or first \
                 run `abide limits delete {}`",
                shell_word(self.pattern.as_str())
            );
            return Err(AdminError::Field { field: "paused", reason });
        }
        let description = self.description.clone();
        Ok(RuleChange {
            pattern: self.pattern.clone(),
            limits,
            description: description.unwrap_or_else(|| kept.and_then(|rule| rule.description.clone())),
            disabled: self.disabled.unwrap_or(was_disabled),
            precondition: match self.precondition {
                PreconditionBody::None => Precondition::None,
                PreconditionBody::Matches { version } => Precondition::Matches(version),
                PreconditionBody::DoesNotExist => Precondition::DoesNotExist,
            },
        })
    }
}

/// A rule in a response. Fields that other servers do not have are left out unless they are set.
#[derive(Serialize, ToSchema)]
#[schema(as = RuleResponse)]
pub(super) struct RuleBody {
    pattern: String,
    #[schema(value_type = LimitsRequest)]
    limits: LimitsBody,
    /// Head start over other waiting invocations, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    priority: Option<u32>,
    /// Whether handlers that wait for a promise, an awakeable or a signal count toward `concurrency`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    count_callbacks: Option<bool>,
    /// Whether nothing starts until the subject is resumed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    paused: Option<bool>,
    /// Nothing starts before this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(format = DateTime)]
    closed_until: Option<String>,
    /// Whether a pause has created the rule, so that the limits of a wider rule still apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    inherits: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<String>,
    disabled: bool,
    version: u64,
    last_modified_millis_since_epoch: u64,
}

#[derive(Serialize)]
struct LimitsBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    concurrency: Option<NonZeroU32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rate: Option<Rate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    burst: Option<NonZeroU32>,
}

impl RuleBody {
    pub(super) fn new(pattern: &Pattern, rule: &Rule) -> Self {
        let limits = &rule.limits;
        Self {
            pattern: pattern.to_string(),
            limits: LimitsBody { concurrency: limits.concurrency, rate: limits.rate, burst: limits.burst },
            priority: Some(limits.priority).filter(|priority| *priority > 0),
            count_callbacks: limits.count_callbacks.then_some(true),
            paused: limits.paused.then_some(true),
            closed_until: limits.closed_until.map(|until| time(Timestamp(until))),
            inherits: limits.inherits().then_some(true),
            description: rule.description.clone(),
            disabled: rule.disabled,
            version: rule.version,
            last_modified_millis_since_epoch: rule.modified_at,
        }
    }
}
