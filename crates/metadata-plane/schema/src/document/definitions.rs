//! The parts of the schema document that store a service and a handler.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use abide_types::{HandlerKind, ServiceKind, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::error::DocumentError;
use super::legacy::estimate_declared;
use crate::declared::{Declared, Tunables};
use crate::deployment::{Handler, ServiceDefinition};
use crate::json_schema::JsonSchema;
use crate::object_state::{StateExpiry, StateLimits};
use crate::payload::{ContentTypeRule, InputRule, InputRules, OutputRule};
use crate::settings::{OnMaxAttempts, Overrides, RetryOverrides};
use crate::streams::StreamSettings;

/// `H` is a whole handler, or a reference to one.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceDoc<H> {
    name: String,
    kind: ServiceKindDoc,
    /// Absent in a shared definition, whose references have their own revisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) revision: Option<u32>,
    public: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    documentation: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    #[serde(flatten)]
    overrides: OverridesDoc,
    // Abide 0.8.0 drops this field when it rewrites the document. It is then estimated from the fields above, which
    // have the values in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    declared: Option<DeclaredDoc>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state_expiry: Option<StateExpiryDoc>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state_size_max: Option<u64>,
    /// The settings for streams, if they differ from the defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    streams: Option<StreamsDoc>,
    handlers: Vec<H>,
}

#[derive(Serialize, Deserialize)]
struct DeclaredDoc {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    estimate: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    private: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    idempotency_retention_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    workflow_completion_retention_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    journal_retention_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inactivity_timeout_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    abort_timeout_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct StreamsDoc {
    enabled: bool,
    retention_ms: u64,
    size_max: u64,
}

#[derive(Serialize, Deserialize)]
struct StateExpiryDoc {
    after_ms: u64,
    since_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ServiceKindDoc {
    Service,
    VirtualObject,
    Workflow,
}

#[derive(Serialize, Deserialize)]
pub(super) struct HandlerDoc {
    name: String,
    kind: HandlerKindDoc,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    public: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    documentation: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    #[serde(flatten)]
    overrides: OverridesDoc,
    input: Vec<InputRuleDoc>,
    output: OutputDoc,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum HandlerKindDoc {
    Plain,
    Exclusive,
    Shared,
    Workflow,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum InputRuleDoc {
    Empty,
    ContentType(String),
    Json { content_type: String, schema: Arc<RawValue> },
}

#[derive(Serialize, Deserialize)]
struct OutputDoc {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(default)]
    set_if_empty: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schema: Option<Arc<RawValue>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum OnMaxAttemptsDoc {
    Pause,
    Kill,
}

#[derive(Serialize, Deserialize)]
struct OverridesDoc {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    inactivity_timeout_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    abort_timeout_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    idempotency_retention_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    workflow_completion_retention_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    journal_retention_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    enable_lazy_state: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    eager_state_keys: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preemptable: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_initial_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_factor: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_max_interval_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_max_attempts: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retry_on_max_attempts: Option<OnMaxAttemptsDoc>,
}

impl<H> ServiceDoc<H> {
    pub(super) fn new<'a>(service: &'a ServiceDefinition, write_handler: impl FnMut(&'a Handler) -> H) -> Self {
        Self {
            name: service.name.clone(),
            kind: match service.kind {
                ServiceKind::Service => ServiceKindDoc::Service,
                ServiceKind::VirtualObject => ServiceKindDoc::VirtualObject,
                ServiceKind::Workflow => ServiceKindDoc::Workflow,
            },
            revision: None,
            public: service.public,
            documentation: service.documentation.clone(),
            metadata: service.metadata.clone(),
            overrides: (&service.overrides).into(),
            declared: (service.declared != estimate_declared(service)).then(|| service.declared.into()),
            state_expiry: service.state_limits.expiry.map(|expiry| StateExpiryDoc {
                after_ms: u64::try_from(expiry.after.as_millis()).unwrap_or(u64::MAX),
                since_ms: expiry.since.0,
            }),
            state_size_max: service.state_limits.size_max,
            streams: (service.streams != StreamSettings::default()).then(|| StreamsDoc {
                enabled: service.streams.enabled,
                retention_ms: u64::try_from(service.streams.retention.as_millis()).unwrap_or(u64::MAX),
                size_max: service.streams.size_max,
            }),
            handlers: service.handlers.values().map(Arc::as_ref).map(write_handler).collect(),
        }
    }

    pub(super) fn read(
        self,
        read_handler: impl FnMut(H) -> Result<Arc<Handler>, DocumentError>,
    ) -> Result<ServiceDefinition, DocumentError> {
        let handlers = self.handlers.into_iter().map(read_handler);
        let mut service = ServiceDefinition {
            name: self.name,
            kind: match self.kind {
                ServiceKindDoc::Service => ServiceKind::Service,
                ServiceKindDoc::VirtualObject => ServiceKind::VirtualObject,
                ServiceKindDoc::Workflow => ServiceKind::Workflow,
            },
            public: self.public,
            documentation: self.documentation,
            metadata: self.metadata,
            overrides: self.overrides.into(),
            declared: Declared::default(),
            state_limits: StateLimits {
                expiry: self.state_expiry.map(|doc| StateExpiry {
                    after: Duration::from_millis(doc.after_ms),
                    since: Timestamp(doc.since_ms),
                }),
                size_max: self.state_size_max,
            },
            streams: self.streams.map_or_else(StreamSettings::default, |doc| StreamSettings {
                enabled: doc.enabled,
                retention: Duration::from_millis(doc.retention_ms),
                size_max: doc.size_max,
            }),
            handlers: handlers
                .map(|handler| handler.map(|handler| (handler.name.clone(), handler)))
                .collect::<Result<_, _>>()?,
        };
        service.declared = self.declared.map_or_else(|| estimate_declared(&service), Declared::from);
        Ok(service)
    }
}

impl From<&Handler> for HandlerDoc {
    fn from(handler: &Handler) -> Self {
        Self {
            name: handler.name.clone(),
            kind: match handler.kind {
                HandlerKind::Plain => HandlerKindDoc::Plain,
                HandlerKind::Exclusive => HandlerKindDoc::Exclusive,
                HandlerKind::Shared => HandlerKindDoc::Shared,
                HandlerKind::Workflow => HandlerKindDoc::Workflow,
            },
            public: handler.public,
            documentation: handler.documentation.clone(),
            metadata: handler.metadata.clone(),
            overrides: (&handler.overrides).into(),
            input: handler.input.rules().iter().map(InputRuleDoc::from).collect(),
            output: OutputDoc {
                content_type: handler.output.content_type.clone(),
                set_if_empty: handler.output.set_if_empty,
                schema: handler.output.schema.as_ref().map(|schema| Arc::clone(&schema.0)),
            },
        }
    }
}

impl TryFrom<HandlerDoc> for Handler {
    type Error = DocumentError;

    fn try_from(doc: HandlerDoc) -> Result<Self, DocumentError> {
        let rules = doc.input.into_iter().map(InputRule::try_from).collect::<Result<_, _>>()?;
        Ok(Self {
            name: doc.name,
            kind: match doc.kind {
                HandlerKindDoc::Plain => HandlerKind::Plain,
                HandlerKindDoc::Exclusive => HandlerKind::Exclusive,
                HandlerKindDoc::Shared => HandlerKind::Shared,
                HandlerKindDoc::Workflow => HandlerKind::Workflow,
            },
            public: doc.public,
            documentation: doc.documentation,
            metadata: doc.metadata,
            overrides: doc.overrides.into(),
            input: InputRules::from_rules(rules),
            output: OutputRule {
                content_type: doc.output.content_type,
                set_if_empty: doc.output.set_if_empty,
                schema: doc.output.schema.map(JsonSchema),
            },
        })
    }
}

impl From<&InputRule> for InputRuleDoc {
    fn from(rule: &InputRule) -> Self {
        match rule {
            InputRule::Empty => Self::Empty,
            InputRule::ContentType(rule) => Self::ContentType(rule.to_string()),
            InputRule::Json { content_type, schema } => {
                Self::Json { content_type: content_type.to_string(), schema: Arc::clone(&schema.0) }
            }
        }
    }
}

impl TryFrom<InputRuleDoc> for InputRule {
    type Error = DocumentError;

    fn try_from(doc: InputRuleDoc) -> Result<Self, DocumentError> {
        let rule = |text: String| {
            text.parse::<ContentTypeRule>().map_err(|_| DocumentError::BadValue { field: "content type", value: text })
        };
        Ok(match doc {
            InputRuleDoc::Empty => Self::Empty,
            InputRuleDoc::ContentType(text) => Self::ContentType(rule(text)?),
            InputRuleDoc::Json { content_type, schema } => {
                Self::Json { content_type: rule(content_type)?, schema: JsonSchema(schema) }
            }
        })
    }
}

fn millis(duration: Option<Duration>) -> Option<u64> {
    duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

impl From<Declared> for DeclaredDoc {
    fn from(Declared { settings, is_estimate }: Declared) -> Self {
        Self {
            estimate: is_estimate,
            private: settings.private,
            idempotency_retention_ms: millis(settings.idempotency_retention),
            workflow_completion_retention_ms: millis(settings.workflow_completion_retention),
            journal_retention_ms: millis(settings.journal_retention),
            inactivity_timeout_ms: millis(settings.inactivity_timeout),
            abort_timeout_ms: millis(settings.abort_timeout),
        }
    }
}

impl From<DeclaredDoc> for Declared {
    fn from(doc: DeclaredDoc) -> Self {
        let settings = Tunables {
            private: doc.private,
            idempotency_retention: doc.idempotency_retention_ms.map(Duration::from_millis),
            workflow_completion_retention: doc.workflow_completion_retention_ms.map(Duration::from_millis),
            journal_retention: doc.journal_retention_ms.map(Duration::from_millis),
            inactivity_timeout: doc.inactivity_timeout_ms.map(Duration::from_millis),
            abort_timeout: doc.abort_timeout_ms.map(Duration::from_millis),
        };
        Self { settings, is_estimate: doc.estimate }
    }
}

impl From<&Overrides> for OverridesDoc {
    fn from(overrides: &Overrides) -> Self {
        let retry = &overrides.retry;
        Self {
            inactivity_timeout_ms: millis(overrides.inactivity_timeout),
            abort_timeout_ms: millis(overrides.abort_timeout),
            idempotency_retention_ms: millis(overrides.idempotency_retention),
            workflow_completion_retention_ms: millis(overrides.workflow_completion_retention),
            journal_retention_ms: millis(overrides.journal_retention),
            enable_lazy_state: overrides.enable_lazy_state,
            eager_state_keys: overrides.eager_state_keys.clone(),
            preemptable: overrides.preemptable,
            retry_initial_ms: millis(retry.initial),
            retry_factor: retry.factor,
            retry_max_interval_ms: millis(retry.max_interval),
            retry_max_attempts: retry.max_attempts,
            retry_on_max_attempts: retry.on_max_attempts.map(|choice| match choice {
                OnMaxAttempts::Pause => OnMaxAttemptsDoc::Pause,
                OnMaxAttempts::Kill => OnMaxAttemptsDoc::Kill,
            }),
        }
    }
}

impl From<OverridesDoc> for Overrides {
    fn from(doc: OverridesDoc) -> Self {
        let duration = |millis: Option<u64>| millis.map(Duration::from_millis);
        Self {
            inactivity_timeout: duration(doc.inactivity_timeout_ms),
            abort_timeout: duration(doc.abort_timeout_ms),
            idempotency_retention: duration(doc.idempotency_retention_ms),
            workflow_completion_retention: duration(doc.workflow_completion_retention_ms),
            journal_retention: duration(doc.journal_retention_ms),
            enable_lazy_state: doc.enable_lazy_state,
            eager_state_keys: doc.eager_state_keys,
            preemptable: doc.preemptable,
            retry: RetryOverrides {
                initial: duration(doc.retry_initial_ms),
                factor: doc.retry_factor,
                max_interval: duration(doc.retry_max_interval_ms),
                max_attempts: doc.retry_max_attempts,
                on_max_attempts: doc.retry_on_max_attempts.map(|choice| match choice {
                    OnMaxAttemptsDoc::Pause => OnMaxAttempts::Pause,
                    OnMaxAttemptsDoc::Kill => OnMaxAttempts::Kill,
                }),
            },
        }
    }
}
