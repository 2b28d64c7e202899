//! The settings of handlers, merged from the handler, its service, and the defaults of the server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_types::HandlerKind;

use crate::kafka::KafkaCluster;

/// Each retention that neither the server nor the service configures.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a failure can be repaired, unless a configured retention is shorter.
const WEEK: Duration = DAY.saturating_mul(7);

/// How long a completed invocation is retained. Zero deletes it immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// The retention of the result.
    pub completion: Duration,
    /// The retention of the journal. Never longer than that of the result.
    pub journal: Duration,
    /// If the invocation fails, both retentions are raised to this one. Its key is still free after `completion`.
    pub failure: Duration,
}

/// What happens after the last attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnMaxAttempts {
    /// Pause the invocation until an operator resumes it.
    #[default]
    Pause,
    /// Complete the invocation with the last failure.
    Kill,
}

/// When failed attempts are retried.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RetryPolicy {
    /// The delay after the first failed attempt.
    pub initial: Duration,
    /// The factor by which each delay exceeds the previous one.
    pub factor: f64,
    /// The maximum delay.
    pub max_interval: Duration,
    /// The maximum number of attempts, including the first. `None` is unlimited. 0 means 1.
    pub max_attempts: Option<u32>,
    /// What happens after the last attempt.
    pub on_max_attempts: OnMaxAttempts,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            initial: Duration::from_millis(500),
            factor: 2.0,
            max_interval: Duration::from_secs(60),
            max_attempts: Some(70),
            on_max_attempts: OnMaxAttempts::Pause,
        }
    }
}

impl RetryPolicy {
    /// The delay after `attempt` failed attempts, starting with 1. `None` if no attempt is left.
    pub fn delay(&self, attempt: u32) -> Option<Duration> {
        let attempt = attempt.max(1);
        if self.max_attempts.is_some_and(|most| attempt >= most) {
            return None;
        }
        // Manifests can contain any number. A factor below 1 would shrink the delays to zero.
        let factor = if self.factor.is_finite() { self.factor.max(1.0) } else { 1.0 };
        let exponent = i32::try_from(attempt - 1).unwrap_or(i32::MAX);
        let seconds = self.initial.as_secs_f64() * factor.powi(exponent);
        let delay = Duration::try_from_secs_f64(seconds).unwrap_or(self.max_interval);
        Some(delay.min(self.max_interval))
    }
}

/// The retry settings of a handler or service. With `None`, a handler inherits the value of its service, and a service
/// the default of the server.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct RetryOverrides {
    /// See [`RetryPolicy::initial`].
    pub initial: Option<Duration>,
    /// See [`RetryPolicy::factor`].
    pub factor: Option<f64>,
    /// See [`RetryPolicy::max_interval`].
    pub max_interval: Option<Duration>,
    /// See [`RetryPolicy::max_attempts`].
    pub max_attempts: Option<u32>,
    /// See [`RetryPolicy::on_max_attempts`].
    pub on_max_attempts: Option<OnMaxAttempts>,
}

/// The state entries that are sent with Start. Others are loaded when the handler reads them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum EagerState {
    /// All entries.
    #[default]
    All,
    /// Only the entries with these keys.
    Only(BTreeSet<String>),
}

/// The settings of a handler or service. With `None`, a handler inherits the value of its service, and a service the
/// default of the server.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Overrides {
    /// The time without activity after which the endpoint is asked to suspend.
    pub inactivity_timeout: Option<Duration>,
    /// The additional time without activity after which the attempt is aborted.
    pub abort_timeout: Option<Duration>,
    /// How long the result of an idempotent call is retained.
    pub idempotency_retention: Option<Duration>,
    /// How long the result of a workflow run is retained.
    pub workflow_completion_retention: Option<Duration>,
    /// How long journals are retained. Zero deletes them immediately.
    pub journal_retention: Option<Duration>,
    /// Whether state is loaded on demand instead of being sent with Start.
    pub enable_lazy_state: Option<bool>,
    /// The keys that are sent with Start although state is loaded on demand. If there are any, `enable_lazy_state`
    /// defaults to true.
    pub eager_state_keys: Option<BTreeSet<String>>,
    /// Whether invocations that only wait can be suspended early, to make room for others.
    pub preemptable: Option<bool>,
    /// The retry policy.
    pub retry: RetryOverrides,
}

impl Overrides {
    /// The state entries that are sent with Start. `None` if these settings leave that to the service or the default.
    pub fn eager_state(&self) -> Option<EagerState> {
        let keys = self.eager_state_keys.clone().unwrap_or_default();
        match self.enable_lazy_state {
            Some(true) => Some(EagerState::Only(keys)),
            Some(false) => Some(EagerState::All),
            None => (!keys.is_empty()).then_some(EagerState::Only(keys)),
        }
    }
}

/// The defaults and limits of the server.
#[derive(Debug, Clone, PartialEq)]
pub struct Defaults {
    /// See [`Overrides::inactivity_timeout`].
    pub inactivity_timeout: Duration,
    /// See [`Overrides::abort_timeout`].
    pub abort_timeout: Duration,
    /// See [`Overrides::idempotency_retention`]. `None`: a day, and a week for a failure.
    pub idempotency_retention: Option<Duration>,
    /// See [`Overrides::workflow_completion_retention`]. `None`: a day, and a week for a failure.
    pub workflow_completion_retention: Option<Duration>,
    /// See [`Overrides::journal_retention`]. `None`: a day, and a week for a failure.
    pub journal_retention: Option<Duration>,
    /// The retry policy.
    pub retry: RetryPolicy,
    /// The maximum number of attempts that a retry policy can set.
    pub max_attempts_max: Option<u32>,
    /// The maximum idempotency retention.
    pub idempotency_retention_max: Option<Duration>,
    /// The maximum workflow completion retention.
    pub workflow_completion_retention_max: Option<Duration>,
    /// The maximum journal retention.
    pub journal_retention_max: Option<Duration>,
    /// The Kafka clusters of the node's configuration file, by name.
    pub kafka_clusters: BTreeMap<String, KafkaCluster>,
}

impl Default for Defaults {
    fn default() -> Self {
        Self {
            inactivity_timeout: Duration::from_secs(60),
            abort_timeout: Duration::from_secs(600),
            idempotency_retention: None,
            workflow_completion_retention: None,
            journal_retention: None,
            retry: RetryPolicy::default(),
            max_attempts_max: None,
            idempotency_retention_max: None,
            workflow_completion_retention_max: None,
            journal_retention_max: None,
            kafka_clusters: BTreeMap::new(),
        }
    }
}

/// The settings of a handler after merging all levels.
#[derive(Debug, Clone, PartialEq)]
pub struct HandlerSettings {
    /// The time without activity after which the endpoint is asked to suspend. Zero uses
    /// request-response mode.
    pub inactivity_timeout: Duration,
    /// The additional time without activity after which the attempt is aborted.
    pub abort_timeout: Duration,
    /// How long the result of an idempotent call is retained.
    pub idempotency_retention: Duration,
    /// How long the result of a workflow run is retained.
    pub workflow_completion_retention: Duration,
    /// How long journals are retained. Zero deletes them immediately.
    pub journal_retention: Duration,
    /// How long a failure is retained at least.
    failure_retention: FailureRetention,
    /// The state entries that are sent with Start.
    pub eager_state: EagerState,
    /// Whether invocations that only wait can be suspended early, to make room for others.
    pub preemptable: bool,
    /// Whether a further attempt continues from the journal. Otherwise it executes all steps again.
    pub can_replay: bool,
    /// When failed attempts are retried.
    pub retry: RetryPolicy,
}

/// How long each retention allows a failure to be kept: a week, unless it is configured or limited to less.
#[derive(Debug, Clone, Copy, PartialEq)]
struct FailureRetention {
    idempotency: Duration,
    workflow: Duration,
    journal: Duration,
}

impl HandlerSettings {
    /// Merges the settings of a handler. Earlier `levels` take precedence, `defaults` apply last.
    pub fn effective(levels: &[&Overrides], defaults: &Defaults) -> Self {
        fn first<T>(levels: &[&Overrides], field: impl Fn(&Overrides) -> Option<T>) -> Option<T> {
            levels.iter().find_map(|level| field(level))
        }
        fn clamp<T: Ord>(value: T, most: Option<T>) -> T {
            match most {
                Some(most) => value.min(most),
                None => value,
            }
        }
        let retry = &defaults.retry;
        let max_attempts = first(levels, |level| level.retry.max_attempts).or(retry.max_attempts);
        let idempotency = first(levels, |level| level.idempotency_retention).or(defaults.idempotency_retention);
        let workflow =
            first(levels, |level| level.workflow_completion_retention).or(defaults.workflow_completion_retention);
        let journal = first(levels, |level| level.journal_retention).or(defaults.journal_retention);
        Self {
            inactivity_timeout: first(levels, |level| level.inactivity_timeout).unwrap_or(defaults.inactivity_timeout),
            abort_timeout: first(levels, |level| level.abort_timeout).unwrap_or(defaults.abort_timeout),
            idempotency_retention: clamp(idempotency.unwrap_or(DAY), defaults.idempotency_retention_max),
            workflow_completion_retention: clamp(workflow.unwrap_or(DAY), defaults.workflow_completion_retention_max),
            journal_retention: clamp(journal.unwrap_or(DAY), defaults.journal_retention_max),
            failure_retention: FailureRetention {
                idempotency: clamp(clamp(WEEK, idempotency), defaults.idempotency_retention_max),
                workflow: clamp(clamp(WEEK, workflow), defaults.workflow_completion_retention_max),
                journal: clamp(clamp(WEEK, journal), defaults.journal_retention_max),
            },
            // A handler with its own setting does not inherit the keys of its service.
            eager_state: levels.iter().find_map(|level| level.eager_state()).unwrap_or(EagerState::All),
            preemptable: first(levels, |level| level.preemptable).unwrap_or(true),
            can_replay: true,
            retry: RetryPolicy {
                initial: first(levels, |level| level.retry.initial).unwrap_or(retry.initial),
                factor: first(levels, |level| level.retry.factor).unwrap_or(retry.factor),
                max_interval: first(levels, |level| level.retry.max_interval).unwrap_or(retry.max_interval),
                max_attempts: match (max_attempts, defaults.max_attempts_max) {
                    (Some(wanted), Some(most)) => Some(wanted.min(most)),
                    (wanted, most) => wanted.or(most),
                },
                on_max_attempts: first(levels, |level| level.retry.on_max_attempts).unwrap_or(retry.on_max_attempts),
            },
        }
    }

    /// The settings for a handler that does not replay. It is never suspended early, and ignores an inactivity timeout
    /// of zero, with which it would begin again at each wait.
    pub(crate) fn without_replay(mut self) -> Self {
        if self.inactivity_timeout.is_zero() {
            self.inactivity_timeout = Defaults::default().inactivity_timeout;
        }
        Self { can_replay: false, preemptable: false, ..self }
    }

    /// How long an invocation is retained after it has completed. `idempotent` is true if it has an idempotency key.
    /// See `docs/reference/ingress-http.md`, "Idempotency and retention".
    pub fn retention(&self, kind: HandlerKind, idempotent: bool) -> Retention {
        let allowed = self.failure_retention;
        let (completion, failure) = match kind {
            HandlerKind::Workflow => (self.workflow_completion_retention, allowed.workflow),
            _ if idempotent => (self.idempotency_retention, allowed.idempotency),
            _ => (self.journal_retention, allowed.journal),
        };
        Retention { completion, journal: self.journal_retention.min(completion), failure: allowed.journal.min(failure) }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn eager_state_is_taken_from_the_first_level_that_sets_it() {
        let lazy_state = |lazy: Option<bool>, keys: Option<&[&str]>| Overrides {
            enable_lazy_state: lazy,
            eager_state_keys: keys.map(|keys| keys.iter().map(|key| (*key).to_owned()).collect()),
            ..Overrides::default()
        };
        let only = |keys: &[&str]| EagerState::Only(keys.iter().map(|key| (*key).to_owned()).collect());
        let nothing = lazy_state(None, None);
        let service = lazy_state(Some(true), Some(&["a", "b"]));
        for (handler, service, expected) in [
            (&nothing, &nothing, EagerState::All),
            (&nothing, &service, only(&["a", "b"])),
            (&lazy_state(Some(true), Some(&["c"])), &service, only(&["c"])),
            (&lazy_state(None, Some(&["c"])), &service, only(&["c"])),
            (&lazy_state(Some(true), None), &service, only(&[])),
            (&lazy_state(Some(false), None), &service, EagerState::All),
            // A list enables lazy state unless it is disabled. An empty one has no effect.
            (&nothing, &lazy_state(None, Some(&["a"])), only(&["a"])),
            (&nothing, &lazy_state(Some(false), Some(&["a"])), EagerState::All),
            (&lazy_state(None, Some(&[])), &service, only(&["a", "b"])),
        ] {
            let settings = HandlerSettings::effective(&[handler, service], &Defaults::default());
            assert_eq!(settings.eager_state, expected, "{handler:?} {service:?}");
        }
    }

    #[test]
    fn delays_grow_to_the_maximum_and_end_after_the_last_attempt() {
        let policy = RetryPolicy {
            initial: Duration::from_millis(100),
            factor: 3.0,
            max_interval: Duration::from_secs(1),
            max_attempts: Some(5),
            on_max_attempts: OnMaxAttempts::Pause,
        };
        let delays: Vec<_> = (0..7).map(|attempt| policy.delay(attempt).map(|delay| delay.as_millis())).collect();
        let expected = [Some(100), Some(100), Some(300), Some(900), Some(1000), None, None];
        assert_eq!(delays, expected);
    }

    #[test]
    fn zero_or_one_attempts_disable_retries() {
        for attempts in [0, 1] {
            let policy = RetryPolicy { max_attempts: Some(attempts), ..RetryPolicy::default() };
            assert_eq!(policy.delay(1), None);
        }
    }

    #[test]
    fn extreme_policies_do_not_panic_or_exceed_the_maximum_delay() {
        for factor in [f64::NAN, f64::INFINITY, -1.0, 0.0, 1e300] {
            for initial in [Duration::ZERO, Duration::MAX] {
                let policy = RetryPolicy { initial, factor, max_attempts: None, ..RetryPolicy::default() };
                for attempt in [0, 1, 2, 1000, u32::MAX] {
                    assert!(policy.delay(attempt).unwrap() <= policy.max_interval);
                }
            }
        }
    }

    #[test]
    fn the_handler_overrides_the_service_and_the_service_overrides_the_server() {
        let handler = Overrides { inactivity_timeout: Some(Duration::from_secs(1)), ..Overrides::default() };
        let service = Overrides {
            inactivity_timeout: Some(Duration::from_secs(2)),
            abort_timeout: Some(Duration::from_secs(3)),
            retry: RetryOverrides { max_attempts: Some(100), ..RetryOverrides::default() },
            ..Overrides::default()
        };
        let defaults = Defaults {
            max_attempts_max: Some(9),
            journal_retention_max: Some(Duration::from_secs(5)),
            ..Defaults::default()
        };
        let settings = HandlerSettings::effective(&[&handler, &service], &defaults);
        assert_eq!(settings.inactivity_timeout, Duration::from_secs(1));
        assert_eq!(settings.abort_timeout, Duration::from_secs(3));
        assert_eq!(settings.idempotency_retention, DAY);
        assert_eq!(settings.journal_retention, Duration::from_secs(5));
        assert_eq!(settings.retry.max_attempts, Some(9));
    }

    #[test]
    fn retention_depends_on_the_handler_kind_and_the_idempotency_key() {
        let settings = HandlerSettings::effective(
            &[&Overrides {
                idempotency_retention: Some(Duration::from_secs(10)),
                workflow_completion_retention: Some(Duration::from_secs(20)),
                journal_retention: Some(Duration::from_secs(15)),
                ..Overrides::default()
            }],
            &Defaults::default(),
        );
        let seconds = |kind, idempotent| {
            let retention = settings.retention(kind, idempotent);
            (retention.completion.as_secs(), retention.journal.as_secs())
        };
        assert_eq!(seconds(HandlerKind::Workflow, false), (20, 15));
        assert_eq!(seconds(HandlerKind::Plain, true), (10, 10));
        assert_eq!(seconds(HandlerKind::Shared, false), (15, 15));
        let off = Overrides { journal_retention: Some(Duration::ZERO), ..Overrides::default() };
        let off = HandlerSettings::effective(&[&off], &Defaults::default());
        assert_eq!(off.retention(HandlerKind::Plain, false), Retention::default());
    }

    #[test]
    fn a_failure_is_kept_for_a_week_unless_one_of_its_retentions_is_configured_to_be_shorter() {
        let days = |overrides: Overrides, defaults: Defaults| {
            let settings = HandlerSettings::effective(&[&overrides], &defaults);
            let kinds = [(HandlerKind::Plain, false), (HandlerKind::Plain, true), (HandlerKind::Workflow, false)];
            kinds.map(|(kind, idempotent)| settings.retention(kind, idempotent).failure.as_secs() / DAY.as_secs())
        };
        let of_service = |overrides| days(overrides, Defaults::default());
        let of_server = |defaults| days(Overrides::default(), defaults);
        assert_eq!(of_service(Overrides::default()), [7, 7, 7]);
        assert_eq!(of_service(Overrides { journal_retention: Some(DAY), ..Overrides::default() }), [1, 1, 1]);
        assert_eq!(of_service(Overrides { journal_retention: Some(30 * DAY), ..Overrides::default() }), [7, 7, 7]);
        assert_eq!(of_service(Overrides { idempotency_retention: Some(DAY), ..Overrides::default() }), [7, 1, 7]);
        assert_eq!(of_server(Defaults { workflow_completion_retention: Some(DAY), ..Defaults::default() }), [7, 7, 1]);
        assert_eq!(of_server(Defaults { journal_retention_max: Some(2 * DAY), ..Defaults::default() }), [2, 2, 2]);
    }
}
