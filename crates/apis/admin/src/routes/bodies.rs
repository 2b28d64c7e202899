//! Turns the schema into the bodies of responses, and has the parts of JSON that several resources share.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use abide_admin_types::Time;
use abide_admin_types::deployments::{
    DeploymentFields, DeploymentResponse, DeploymentType, DetailedDeploymentResponse, HttpVersionName, ProtocolName,
    RegisterDeploymentResponse, ServiceNameRevPair,
};
use abide_admin_types::services::{
    AfterLastAttempt, HandlerMetadata, HandlerRetryPolicyMetadata, HandlerType, SchemaInfo, ServiceMetadata,
    ServiceRetryPolicyMetadata, ServiceType, StatePreloadPolicy,
};
use abide_input::duration;
use abide_schema::{
    Defaults, Deployment, EagerState, Handler, HttpVersion, JsonSchema, KafkaProperties, Note, OnMaxAttempts,
    ProtocolType, RetryOverrides, RetryPolicy, Schema, ServiceRevision, ServiceView, Streaming, masked_property,
};
use abide_types::{CodeVersion, HandlerKind, IdError, ServiceKind, Timestamp};
use serde::{Deserialize, Deserializer, de};

use crate::error::AdminError;

/// A time in a response.
pub(super) fn time(at: Timestamp) -> String {
    time_of(at).to_string()
}

pub(super) fn time_of(at: Timestamp) -> Time {
    let millis = i64::try_from(at.0).unwrap_or(i64::MAX);
    Time(jiff::Timestamp::from_millisecond(millis).unwrap_or(jiff::Timestamp::MAX))
}

/// The properties of a Kafka client with masked secrets.
pub(super) fn without_secrets(properties: &KafkaProperties) -> BTreeMap<&str, String> {
    properties.iter().map(|(name, value)| (name.as_str(), masked_property(name, value))).collect()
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

/// A value that a request has as a string.
pub(super) struct Parsed<T>(pub(super) T);

impl<'de, T: FromStr<Err: fmt::Display>> Deserialize<'de> for Parsed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        parsed(deserializer).map(Self)
    }
}

fn notes(notes: Vec<Note>) -> Vec<SchemaInfo> {
    let notes = notes.into_iter();
    notes.map(|note| SchemaInfo { code: Some(note.code().as_str().to_owned()), message: note.to_string() }).collect()
}

/// Parses the id in the parameter `name` of a path.
pub(super) fn id_in_path<T: FromStr<Err = IdError>>(name: &'static str, id: String) -> Result<T, AdminError> {
    id.parse().map_err(|source| AdminError::Path { name, value: id, source })
}

fn deployment_fields(deployment: &Deployment) -> DeploymentFields {
    let is_http = !deployment.is_function();
    DeploymentFields {
        id: deployment.id.to_string(),
        ty: if is_http { DeploymentType::Http } else { DeploymentType::Lambda },
        uri: is_http.then(|| deployment.uri.clone()),
        protocol_type: is_http.then_some(match deployment.protocol_type {
            ProtocolType::BidiStream => ProtocolName::BidiStream,
            ProtocolType::RequestResponse => ProtocolName::RequestResponse,
        }),
        http_version: is_http.then_some(match deployment.http_version {
            HttpVersion::Http11 => HttpVersionName::Http11,
            HttpVersion::Http2 => HttpVersionName::Http2,
        }),
        stream_http_11: deployment.requests.streaming == Streaming::Always,
        stream: match deployment.requests.streaming {
            Streaming::OverHttp2 => None,
            Streaming::Always => Some(true),
            Streaming::Never => Some(false),
        },
        request_limit: deployment.requests.limit.map(duration::format),
        arn: (!is_http).then(|| deployment.uri.clone()),
        assume_role_arn: deployment.role.clone().filter(|_| !is_http),
        additional_headers: deployment.additional_headers.clone(),
        metadata: deployment.metadata.clone(),
        created_at: time_of(deployment.created_at),
        min_protocol_version: deployment.min_protocol_version,
        max_protocol_version: deployment.max_protocol_version,
        sdk_version: deployment.sdk_version.clone(),
    }
}

/// A deployment in a list.
pub(super) fn deployment_summary(deployment: &Deployment) -> DeploymentResponse {
    let services = deployment.services.values();
    let services =
        services.map(|service| ServiceNameRevPair { name: service.name.clone(), revision: service.revision });
    DeploymentResponse {
        fields: deployment_fields(deployment),
        services: services.collect(),
        info: notes(deployment.notes()),
    }
}

/// A deployment with all details of its services.
pub(super) fn deployment(schema: &Schema, deployment: &Deployment) -> DetailedDeploymentResponse {
    DetailedDeploymentResponse {
        fields: deployment_fields(deployment),
        services: services_of(schema, deployment),
        info: notes(deployment.notes())
            .into_iter()
            .chain(unused_streams(deployment))
            .chain(unused_limit(deployment))
            .collect(),
    }
}

fn services_of(schema: &Schema, deployment: &Deployment) -> Vec<ServiceMetadata> {
    let defaults = schema.defaults();
    let services = deployment.services.values().map(|service| {
        let view = ServiceView::new(deployment, service, defaults);
        offered_service(&view, Offer { service, deployment, defaults })
    });
    services.collect()
}

/// The response to a registration.
pub(super) fn registered(schema: &Schema, deployment: &Deployment) -> RegisterDeploymentResponse {
    RegisterDeploymentResponse {
        id: deployment.id.to_string(),
        services: services_of(schema, deployment),
        min_protocol_version: deployment.min_protocol_version,
        max_protocol_version: deployment.max_protocol_version,
        sdk_version: deployment.sdk_version.clone(),
        info: notes(deployment.notes())
            .into_iter()
            .chain(repeated_random_values(deployment))
            .chain(unused_streams(deployment))
            .chain(unused_limit(deployment))
            .collect(),
    }
}

/// Streams over HTTP/1.1 need the consent of the endpoint and of the operator. Says so if only one of them has given it.
fn unused_streams(deployment: &Deployment) -> Option<SchemaInfo> {
    let streaming = deployment.requests.streaming;
    if deployment.is_bidirectional() || deployment.is_function() || streaming == Streaming::Never {
        return None;
    }
    let message = match deployment.protocol_type {
        ProtocolType::BidiStream => {
            "The endpoint offers streaming over HTTP/1.1, which would save a request and a replay of the journal after each step. \
            If no proxy before it buffers, as nginx does, register it with `--stream` (`stream_http_11` in the admin API)."
        }
        ProtocolType::RequestResponse if streaming == Streaming::Always => {
            "The endpoint does not offer streaming, so each step is a request. \
            Set `bidirectional: true` in TypeScript or `protocol=\"bidi\"` in Python, and register it again with `--force`."
        }
        ProtocolType::RequestResponse => return None,
    };
    Some(SchemaInfo { code: None, message: message.to_owned() })
}

fn unused_limit(deployment: &Deployment) -> Option<SchemaInfo> {
    let message = "The request limit has no effect without streaming, because each step is a request.";
    let is_unused = deployment.requests.limit.is_some() && !deployment.is_bidirectional();
    is_unused.then(|| SchemaInfo { code: None, message: message.to_owned() })
}

/// Protocol 6 has introduced the random seed. Earlier SDKs derive theirs from the id of the invocation.
fn repeated_random_values(deployment: &Deployment) -> Option<SchemaInfo> {
    let message = "The SDK of this deployment supports only service protocol 5, so `ctx.rand` can depend on the invocation ID. \
        A workflow key or an idempotency key that is used again then repeats its random values, such as payment keys, \
        and a restart from a step changes them. Upgrade the SDK at a new URL.";
    (deployment.max_protocol_version == 5).then(|| SchemaInfo { code: None, message: message.to_owned() })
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
        let deployment = schema.latest_deployment_of(name)?;
        Some(Self { service: deployment.services.get(name)?, deployment, defaults: schema.defaults() })
    }

    /// In request/response mode the inactivity timeout does not apply.
    fn is_never_idle(&self) -> bool {
        self.deployment.protocol_type == ProtocolType::RequestResponse
    }
}

fn preload_policy(state: EagerState) -> StatePreloadPolicy {
    match state {
        EagerState::All => StatePreloadPolicy::All,
        EagerState::Only(keys) => StatePreloadPolicy::Partial(keys),
    }
}

fn offered_service(view: &ServiceView, offer: Offer<'_>) -> ServiceMetadata {
    let settings = &view.settings;
    let service = offer.service;
    // An SDK sets the retention on the run handler, an operator on the service.
    let run = view
        .handlers()
        .find(|handler| handler.handler_kind == HandlerKind::Workflow)
        .map_or(settings, |handler| &handler.settings);
    ServiceMetadata {
        name: view.name.clone(),
        ty: match view.kind {
            ServiceKind::Service => ServiceType::Service,
            ServiceKind::VirtualObject => ServiceType::VirtualObject,
            ServiceKind::Workflow => ServiceType::Workflow,
        },
        handlers: service.handlers.values().map(|entry| handler(offer, entry)).collect(),
        documentation: service.documentation.clone(),
        metadata: service.metadata.clone(),
        deployment_id: view.deployment.to_string(),
        revision: view.revision,
        code_version: view.code_version.map(CodeVersion::get),
        public: view.public,
        idempotency_retention: duration::format(settings.idempotency_retention),
        workflow_completion_retention: (view.kind == ServiceKind::Workflow)
            .then(|| duration::format(run.workflow_completion_retention)),
        // A retention of zero is shown only if the service sets it.
        journal_retention: (!settings.journal_retention.is_zero() || service.overrides.journal_retention.is_some())
            .then(|| duration::format(settings.journal_retention)),
        inactivity_timeout: duration::format(if offer.is_never_idle() {
            Duration::ZERO
        } else {
            settings.inactivity_timeout
        }),
        abort_timeout: duration::format(settings.abort_timeout),
        state_retention: view.state_limits.expiry.map(|expiry| duration::format(expiry.after)),
        state_size_limit: view.state_limits.size_max,
        streams: view.streams.enabled,
        stream_retention: view.streams.enabled.then(|| duration::format(view.streams.retention)),
        stream_size_limit: view.streams.enabled.then_some(view.streams.size_max),
        enable_lazy_state: service.overrides.enable_lazy_state.unwrap_or_default(),
        state_preload_policy: preload_policy(settings.eager_state.clone()),
        retry_policy: retry_policy(&settings.retry),
        info: notes(service.notes(offer.deployment, offer.defaults)),
    }
}

/// The latest revision of a service.
pub(super) fn service(schema: &Schema, view: &ServiceView) -> Option<ServiceMetadata> {
    Some(offered_service(view, Offer::latest(schema, &view.name)?))
}

fn retry_policy(policy: &RetryPolicy) -> ServiceRetryPolicyMetadata {
    ServiceRetryPolicyMetadata {
        initial_interval: duration::format(policy.initial),
        exponentiation_factor: policy.factor,
        max_attempts: policy.max_attempts,
        max_interval: duration::format(policy.max_interval),
        on_max_attempts: on_max_attempts(policy.on_max_attempts),
    }
}

fn on_max_attempts(choice: OnMaxAttempts) -> AfterLastAttempt {
    match choice {
        OnMaxAttempts::Pause => AfterLastAttempt::Pause,
        OnMaxAttempts::Kill => AfterLastAttempt::Kill,
    }
}

/// A handler with the settings that it overrides.
pub(super) fn handler(offer: Offer<'_>, handler: &Handler) -> HandlerMetadata {
    let overrides = handler.overrides.clamped(offer.defaults);
    let text = |value: Option<Duration>| value.map(duration::format);
    HandlerMetadata {
        name: handler.name.clone(),
        ty: match handler.kind {
            HandlerKind::Plain => None,
            HandlerKind::Exclusive => Some(HandlerType::Exclusive),
            HandlerKind::Shared => Some(HandlerType::Shared),
            HandlerKind::Workflow => Some(HandlerType::Workflow),
        },
        documentation: handler.documentation.clone(),
        metadata: handler.metadata.clone(),
        idempotency_retention: text(overrides.idempotency_retention),
        journal_retention: text(overrides.journal_retention),
        inactivity_timeout: text(overrides.inactivity_timeout).filter(|_| !offer.is_never_idle()),
        abort_timeout: text(overrides.abort_timeout),
        enable_lazy_state: overrides.enable_lazy_state,
        state_preload_policy: overrides.eager_state().map(preload_policy),
        public: offer.service.public && handler.public.unwrap_or(true),
        input_description: handler.input.description(),
        output_description: handler.output.description(),
        input_json_schema: handler.input.json_schema().map(JsonSchema::to_value),
        output_json_schema: handler.output.schema.as_ref().map(JsonSchema::to_value),
        retry_policy: retry_overrides(&overrides.retry),
        info: notes(handler.notes(offer.deployment, offer.defaults)),
    }
}

fn retry_overrides(retry: &RetryOverrides) -> HandlerRetryPolicyMetadata {
    HandlerRetryPolicyMetadata {
        initial_interval: retry.initial.map(duration::format),
        exponentiation_factor: retry.factor,
        max_attempts: retry.max_attempts,
        max_interval: retry.max_interval.map(duration::format),
        on_max_attempts: retry.on_max_attempts.map(on_max_attempts),
    }
}
