//! JSON bodies that several resources share. Names and order of the fields are part of the interface: see
//! `docs/interfaces/admin-api.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use abide_input::duration;
use abide_schema::{
    Defaults, Deployment, EagerState, Handler, HttpVersion, KafkaProperties, Note, OnMaxAttempts,
    ProtocolType, RetryOverrides, RetryPolicy, Schema, ServiceRevision, ServiceView,
    is_secret_property,
};
use abide_types::{DeploymentId, HandlerKind, ServiceKind, Timestamp};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;
use utoipa::ToSchema;

use crate::error::AdminError;

/// A time in UTC with nine fractional digits.
pub(super) fn time(at: Timestamp) -> String {
    let millis = i64::try_from(at.0).unwrap_or(i64::MAX);
    let at = jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX);
    format!("{at:.9}")
}

/// Shown in place of a secret.
pub(super) const HIDDEN_SECRET: &str = "***";

/// The properties of a Kafka client with masked secrets.
pub(super) fn without_secrets(properties: &KafkaProperties) -> BTreeMap<&str, &str> {
    let shown = properties.iter().map(|(name, value)| {
        let hidden = is_secret_property(name);
        let value = if hidden { HIDDEN_SECRET } else { value };
        (name.as_str(), value)
    });
    shown.collect()
}

/// Parses a string during deserialization, so that the error names the position of an invalid one.
pub(super) fn parsed<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr,
    T::Err: fmt::Display,
{
    struct Text<T>(PhantomData<T>);
    impl<T> de::Visitor<'_> for Text<T>
    where
        T: FromStr,
        T::Err: fmt::Display,
    {
        type Value = T;

        fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
            to.write_str("a string")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
            text.parse().map_err(E::custom)
        }
    }
    from.deserialize_str(Text(PhantomData))
}

/// The id of a deployment.
#[derive(ToSchema)]
#[schema(as = DeploymentId, value_type = String)]
pub(super) struct DeploymentIdText(pub(super) DeploymentId);

impl<'de> Deserialize<'de> for DeploymentIdText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parsed(deserializer).map(Self)
    }
}

fn is_empty(map: &BTreeMap<String, String>) -> bool {
    map.is_empty()
}

/// A remark on a deployment, service or handler, such as a setting that the server limits.
#[derive(Serialize, ToSchema)]
#[schema(as = SchemaInfo)]
pub(super) struct NoteBody {
    /// A documented code, such as RT0021.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(super) code: Option<&'static str>,
    pub(super) message: String,
}

fn notes(notes: Vec<Note>) -> Vec<NoteBody> {
    let notes = notes.into_iter();
    notes
        .map(|note| NoteBody {
            code: Some(note.code().as_str()),
            message: note.to_string(),
        })
        .collect()
}

/// Parses the id of a deployment in a path.
pub(super) fn deployment_id(id: String) -> Result<DeploymentId, AdminError> {
    id.parse().map_err(|source| AdminError::Path {
        name: "deployment",
        value: id,
        source,
    })
}

/// Whether the endpoint is an HTTP server or an AWS Lambda function.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum DeploymentType {
    Http,
    Lambda,
}

/// Whether the request stays open during an attempt. Only of the type http.
#[derive(Serialize, ToSchema)]
enum ProtocolTypeBody {
    BidiStream,
    RequestResponse,
}

/// Only of the type http.
#[derive(Serialize, ToSchema)]
enum HttpVersionBody {
    #[serde(rename = "HTTP/1.1")]
    Http11,
    #[serde(rename = "HTTP/2.0")]
    Http2,
}

/// A deployment without its services.
#[derive(Serialize, ToSchema)]
struct DeploymentFields<'a> {
    #[schema(value_type = DeploymentIdText)]
    id: String,
    #[serde(rename = "type")]
    #[schema(inline)]
    ty: DeploymentType,
    /// URI of the endpoint. Only of the type http.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    uri: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    protocol_type: Option<ProtocolTypeBody>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    http_version: Option<HttpVersionBody>,
    /// ARN of the AWS Lambda function. Only of the type lambda.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    arn: Option<&'a str>,
    /// ARN of the role with which the function is called.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    assume_role_arn: Option<&'a str>,
    #[serde(skip_serializing_if = "is_empty")]
    additional_headers: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_empty")]
    metadata: &'a BTreeMap<String, String>,
    #[schema(format = DateTime)]
    created_at: String,
    min_protocol_version: u32,
    max_protocol_version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    sdk_version: Option<&'a str>,
}

impl<'a> DeploymentFields<'a> {
    fn new(deployment: &'a Deployment) -> Self {
        let is_http = !deployment.is_function();
        Self {
            id: deployment.id.to_string(),
            ty: if is_http {
                DeploymentType::Http
            } else {
                DeploymentType::Lambda
            },
            uri: is_http.then_some(&deployment.uri),
            protocol_type: is_http.then_some(match deployment.protocol_type {
                ProtocolType::BidiStream => ProtocolTypeBody::BidiStream,
                ProtocolType::RequestResponse => ProtocolTypeBody::RequestResponse,
            }),
            http_version: is_http.then_some(match deployment.http_version {
                HttpVersion::Http11 => HttpVersionBody::Http11,
                HttpVersion::Http2 => HttpVersionBody::Http2,
            }),
            arn: (!is_http).then_some(&deployment.uri),
            assume_role_arn: deployment.role.as_deref().filter(|_| !is_http),
            additional_headers: &deployment.additional_headers,
            metadata: &deployment.metadata,
            created_at: time(deployment.created_at),
            min_protocol_version: deployment.min_protocol_version,
            max_protocol_version: deployment.max_protocol_version,
            sdk_version: deployment.sdk_version.as_deref(),
        }
    }
}

/// A deployment with the names of its services.
#[derive(Serialize, ToSchema)]
#[schema(as = DeploymentResponse)]
pub(super) struct DeploymentSummary<'a> {
    #[serde(flatten)]
    #[schema(inline)]
    fields: DeploymentFields<'a>,
    services: Vec<ServiceName<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<NoteBody>,
}

/// A deployment with the details of its services.
#[derive(Serialize, ToSchema)]
#[schema(as = DetailedDeploymentResponse)]
pub(super) struct DeploymentBody<'a> {
    #[serde(flatten)]
    #[schema(inline)]
    fields: DeploymentFields<'a>,
    services: Vec<ServiceBody<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<NoteBody>,
}

/// A service in a list of deployments.
#[derive(Serialize, ToSchema)]
#[schema(as = ServiceNameRevPair)]
pub(super) struct ServiceName<'a> {
    name: &'a str,
    revision: u32,
}

/// A deployment in a list.
pub(super) fn deployment_summary(deployment: &Deployment) -> DeploymentSummary<'_> {
    let services = deployment.services.values();
    let services = services.map(|service| ServiceName {
        name: &service.name,
        revision: service.revision,
    });
    DeploymentSummary {
        fields: DeploymentFields::new(deployment),
        services: services.collect(),
        info: notes(deployment.notes()),
    }
}

/// A deployment with all details of its services.
pub(super) fn deployment<'a>(schema: &'a Schema, deployment: &'a Deployment) -> DeploymentBody<'a> {
    DeploymentBody {
        fields: DeploymentFields::new(deployment),
        services: services_of(schema, deployment),
        info: notes(deployment.notes()),
    }
}

fn services_of<'a>(schema: &'a Schema, deployment: &'a Deployment) -> Vec<ServiceBody<'a>> {
    schema
        .services_of(deployment.id)
        .filter_map(|view| Some(ServiceBody::new(view, Offer::of(schema, deployment, view)?)))
        .collect()
}

/// The response to a registration.
#[derive(Serialize, ToSchema)]
#[schema(as = RegisterDeploymentResponse)]
pub(super) struct RegisteredBody<'a> {
    #[schema(value_type = DeploymentIdText)]
    id: String,
    services: Vec<ServiceBody<'a>>,
    min_protocol_version: u32,
    max_protocol_version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    sdk_version: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<NoteBody>,
}

impl<'a> RegisteredBody<'a> {
    pub(super) fn new(schema: &'a Schema, deployment: &'a Deployment) -> Self {
        Self {
            id: deployment.id.to_string(),
            services: services_of(schema, deployment),
            min_protocol_version: deployment.min_protocol_version,
            max_protocol_version: deployment.max_protocol_version,
            sdk_version: deployment.sdk_version.as_deref(),
            info: notes(deployment.notes()),
        }
    }
}

/// A service revision, its deployment, and the defaults for settings that it does not have.
#[derive(Clone, Copy)]
pub(super) struct Offer<'a> {
    pub(super) service: &'a ServiceRevision,
    deployment: &'a Deployment,
    defaults: &'a Defaults,
}

impl<'a> Offer<'a> {
    /// The latest revision of a service.
    pub(super) fn latest(schema: &'a Schema, name: &str) -> Option<Self> {
        let view = schema.service(name).ok()?;
        Self::of(schema, schema.deployment(view.deployment)?, view)
    }

    fn of(schema: &'a Schema, deployment: &'a Deployment, view: &ServiceView) -> Option<Self> {
        Some(Self {
            service: deployment.services.get(&view.name)?,
            deployment,
            defaults: schema.defaults(),
        })
    }

    /// In request/response mode the inactivity timeout does not apply.
    fn is_never_idle(&self) -> bool {
        self.deployment.protocol_type == ProtocolType::RequestResponse
    }
}

/// The state that is sent with an invocation. An empty list means none.
#[derive(Serialize, ToSchema)]
enum StatePreloadPolicy {
    All,
    Partial(BTreeSet<String>),
}

impl From<EagerState> for StatePreloadPolicy {
    fn from(state: EagerState) -> Self {
        match state {
            EagerState::All => Self::All,
            EagerState::Only(keys) => Self::Partial(keys),
        }
    }
}

/// The kind of a service.
#[derive(Serialize, ToSchema)]
enum ServiceType {
    Service,
    VirtualObject,
    Workflow,
}

/// A service with its handlers and effective settings.
#[derive(Serialize, ToSchema)]
#[schema(as = ServiceMetadata)]
pub(super) struct ServiceBody<'a> {
    name: &'a str,
    #[schema(inline)]
    ty: ServiceType,
    handlers: Vec<HandlerBody<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    documentation: Option<&'a str>,
    #[serde(skip_serializing_if = "is_empty")]
    metadata: &'a BTreeMap<String, String>,
    #[schema(value_type = DeploymentIdText)]
    deployment_id: String,
    revision: u32,
    /// Whether clients can call the service through the ingress.
    public: bool,
    /// Retention of the result of an idempotent call.
    idempotency_retention: String,
    /// Retention of the result of a workflow.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    workflow_completion_retention: Option<String>,
    /// Retention of journals.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    journal_retention: Option<String>,
    /// Idle time after which the handler is asked to suspend.
    inactivity_timeout: String,
    /// Further idle time after which the attempt is aborted.
    abort_timeout: String,
    /// Time after the last use at which the state of an object is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    state_retention: Option<String>,
    /// Maximum size of an object's state in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false, minimum = 1)]
    state_size_limit: Option<u64>,
    enable_lazy_state: bool,
    state_preload_policy: StatePreloadPolicy,
    retry_policy: RetryPolicyBody,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<NoteBody>,
}

impl<'a> ServiceBody<'a> {
    pub(super) fn new(view: &'a ServiceView, offer: Offer<'a>) -> Self {
        let settings = &view.settings;
        let service = offer.service;
        // An SDK sets the retention on the run handler, an operator on the service.
        let run = view
            .handlers()
            .find(|handler| handler.handler_kind == HandlerKind::Workflow)
            .map_or(settings, |handler| &handler.settings);
        Self {
            name: &view.name,
            ty: match view.kind {
                ServiceKind::Service => ServiceType::Service,
                ServiceKind::VirtualObject => ServiceType::VirtualObject,
                ServiceKind::Workflow => ServiceType::Workflow,
            },
            handlers: service
                .handlers
                .values()
                .map(|handler| HandlerBody::new(offer, handler))
                .collect(),
            documentation: service.documentation.as_deref(),
            metadata: &service.metadata,
            deployment_id: view.deployment.to_string(),
            revision: view.revision,
            public: view.public,
            idempotency_retention: duration::format(settings.idempotency_retention),
            workflow_completion_retention: (view.kind == ServiceKind::Workflow)
                .then(|| duration::format(run.workflow_completion_retention)),
            // A retention of zero is shown only if the service sets it.
            journal_retention: (!settings.journal_retention.is_zero()
                || service.overrides.journal_retention.is_some())
            .then(|| duration::format(settings.journal_retention)),
            inactivity_timeout: duration::format(match offer.is_never_idle() {
                true => Duration::ZERO,
                false => settings.inactivity_timeout,
            }),
            abort_timeout: duration::format(settings.abort_timeout),
            state_retention: (view.state_limits.expiry)
                .map(|expiry| duration::format(expiry.after)),
            state_size_limit: view.state_limits.size_max,
            enable_lazy_state: service.overrides.enable_lazy_state.unwrap_or_default(),
            state_preload_policy: settings.eager_state.clone().into(),
            retry_policy: RetryPolicyBody::from(&settings.retry),
            info: notes(service.notes(offer.deployment, offer.defaults)),
        }
    }
}

/// The latest revision of a service.
pub(super) fn service<'a>(schema: &'a Schema, view: &'a ServiceView) -> Option<ServiceBody<'a>> {
    let deployment = schema.deployment(view.deployment)?;
    Some(ServiceBody::new(view, Offer::of(schema, deployment, view)?))
}

#[derive(Serialize, ToSchema)]
#[schema(as = ServiceRetryPolicyMetadata)]
struct RetryPolicyBody {
    initial_interval: String,
    exponentiation_factor: f64,
    /// Maximum number of attempts; null means no limit.
    #[schema(required = true)]
    max_attempts: Option<u32>,
    max_interval: String,
    #[schema(inline)]
    on_max_attempts: OnMaxAttemptsBody,
}

impl From<&RetryPolicy> for RetryPolicyBody {
    fn from(policy: &RetryPolicy) -> Self {
        Self {
            initial_interval: duration::format(policy.initial),
            exponentiation_factor: policy.factor,
            max_attempts: policy.max_attempts,
            max_interval: duration::format(policy.max_interval),
            on_max_attempts: on_max_attempts(policy.on_max_attempts),
        }
    }
}

/// What happens to an invocation after its last attempt.
#[derive(Serialize, ToSchema)]
enum OnMaxAttemptsBody {
    Pause,
    Kill,
}

fn on_max_attempts(choice: OnMaxAttempts) -> OnMaxAttemptsBody {
    match choice {
        OnMaxAttempts::Pause => OnMaxAttemptsBody::Pause,
        OnMaxAttempts::Kill => OnMaxAttemptsBody::Kill,
    }
}

/// The kind of a handler of a virtual object or workflow.
#[derive(Serialize, ToSchema)]
enum HandlerType {
    Exclusive,
    Shared,
    Workflow,
}

/// A handler with the settings that it overrides.
#[derive(Serialize, ToSchema)]
#[schema(as = HandlerMetadata)]
pub(super) struct HandlerBody<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    ty: Option<HandlerType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    documentation: Option<&'a str>,
    #[serde(skip_serializing_if = "is_empty")]
    metadata: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    idempotency_retention: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    journal_retention: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    inactivity_timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    abort_timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    enable_lazy_state: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    state_preload_policy: Option<StatePreloadPolicy>,
    public: bool,
    input_description: String,
    output_description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    input_json_schema: Option<&'a Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    output_json_schema: Option<&'a Value>,
    retry_policy: RetryOverridesBody,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<NoteBody>,
}

impl<'a> HandlerBody<'a> {
    pub(super) fn new(offer: Offer<'_>, handler: &'a Handler) -> Self {
        let overrides = handler.overrides.clamped(offer.defaults);
        let text = |value: Option<Duration>| value.map(duration::format);
        Self {
            name: &handler.name,
            ty: match handler.kind {
                HandlerKind::Plain => None,
                HandlerKind::Exclusive => Some(HandlerType::Exclusive),
                HandlerKind::Shared => Some(HandlerType::Shared),
                HandlerKind::Workflow => Some(HandlerType::Workflow),
            },
            documentation: handler.documentation.as_deref(),
            metadata: &handler.metadata,
            idempotency_retention: text(overrides.idempotency_retention),
            journal_retention: text(overrides.journal_retention),
            inactivity_timeout: text(overrides.inactivity_timeout)
                .filter(|_| !offer.is_never_idle()),
            abort_timeout: text(overrides.abort_timeout),
            enable_lazy_state: overrides.enable_lazy_state,
            state_preload_policy: overrides.eager_state().map(Into::into),
            public: offer.service.public && handler.public.unwrap_or(true),
            input_description: handler.input.description(),
            output_description: handler.output.description(),
            input_json_schema: handler.input.json_schema(),
            output_json_schema: handler.output.schema.as_ref(),
            retry_policy: RetryOverridesBody::from(&overrides.retry),
            info: notes(handler.notes(offer.deployment, offer.defaults)),
        }
    }
}

#[derive(Serialize, ToSchema)]
#[schema(as = HandlerRetryPolicyMetadata)]
struct RetryOverridesBody {
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    initial_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    exponentiation_factor: Option<f64>,
    // Always present, because clients require it.
    #[schema(required = true)]
    max_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    max_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    on_max_attempts: Option<OnMaxAttemptsBody>,
}

impl From<&RetryOverrides> for RetryOverridesBody {
    fn from(retry: &RetryOverrides) -> Self {
        Self {
            initial_interval: retry.initial.map(duration::format),
            exponentiation_factor: retry.factor,
            max_attempts: retry.max_attempts,
            max_interval: retry.max_interval.map(duration::format),
            on_max_attempts: retry.on_max_attempts.map(on_max_attempts),
        }
    }
}
