//! Registers and updates deployments and services. Every change is a function that returns a new schema. See
//! `docs/reference/admin-api.md`, "Deployments" and "Services and handlers".

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_service_protocol::ErrorCode;
use abide_service_protocol::manifest::{self, HandlerManifest, Manifest, ServiceManifest};
use abide_types::{CodeVersion, CodeVersionError, DeploymentId, HandlerKind, ServiceKind, Timestamp};
use serde_json::Value;

use crate::declared::Declared;
use crate::deployment::{Deployment, Handler, HttpVersion, ProtocolType, ServiceDefinition, ServiceRevision};
use crate::id_token::IdToken;
use crate::json_schema::JsonSchema;
use crate::object_state::{StateExpiry, StateLimits};
use crate::payload::{ContentTypeRule, ContentTypeRuleError, InputRules, OutputRule};
use crate::requests::RequestSettings;
use crate::schema::Schema;
use crate::settings::{OnMaxAttempts, Overrides, RetryOverrides};
use crate::streams::StreamSettings;

/// An endpoint as discovered, with the options of the operator.
#[derive(Debug, Clone, PartialEq)]
pub struct Discovered {
    /// The URI, which ends with a slash if the path is empty, or the ARN of an AWS Lambda function.
    pub uri: String,
    /// The ARN of the role with which a function is called. `None`: the credentials of the node.
    pub role: Option<String>,
    /// The Google ID token for requests to the URI.
    pub id_token: Option<IdToken>,
    /// Headers for discovery and for every invocation. Names are in lower case.
    pub additional_headers: BTreeMap<String, String>,
    /// Labels of the operator.
    pub metadata: BTreeMap<String, String>,
    /// The HTTP version that the endpoint used at discovery.
    pub http_version: HttpVersion,
    /// The operator's settings for the requests of attempts.
    pub requests: RequestSettings,
    /// The version that the SDK reported.
    pub sdk_version: Option<String>,
    /// The services that the endpoint offers.
    pub manifest: Manifest,
}

/// Options of a registration.
#[derive(Debug, Clone)]
pub struct RegisterOptions<'a> {
    /// The id for the deployment, if it is new.
    pub id: DeploymentId,
    /// The time of the registration.
    pub at: Timestamp,
    /// Replace the deployment that is registered at the same address. Implies `breaking`.
    pub force: bool,
    /// Allow services to change their kind.
    pub breaking: bool,
    /// Headers whose values distinguish deployments at the same address.
    pub routing_headers: &'a [String],
}

/// The result of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Registered {
    /// A new deployment was created.
    Created(DeploymentId),
    /// The address was already registered. Nothing was changed.
    Unchanged(DeploymentId),
    /// The deployment at this address was replaced.
    Replaced(DeploymentId),
}

impl Registered {
    /// The deployment at the address.
    pub const fn deployment(self) -> DeploymentId {
        match self {
            Self::Created(id) | Self::Unchanged(id) | Self::Replaced(id) => id,
        }
    }
}

/// Why an endpoint cannot be registered. The schema is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegisterError {
    /// The kind of a service changed, which would orphan its state.
    #[error(
        "detected a new service revision for '{0}' changing the service type from previous revision. \
         Service type cannot be changed across revisions."
    )]
    KindChanged(String),
    /// A deployment that receives invocations cannot be replaced by one on standby.
    #[error("cannot replace deployment {0} on standby, because it receives invocations: use another address")]
    HasTraffic(DeploymentId),
    /// The code version of a service is invalid.
    #[error("{service}: metadata '{key}': {cause}", key = CodeVersion::METADATA_KEY)]
    CodeVersion {
        /// The service.
        service: String,
        /// The cause.
        cause: CodeVersionError,
    },
    /// A handler declares another code version than its service. Its invocations would never see that number.
    #[error(
        "{service}/{handler}: a handler cannot have its own code version: move '{key}' to the metadata of the service",
        key = CodeVersion::METADATA_KEY
    )]
    VersionOfHandler {
        /// The service.
        service: String,
        /// The handler.
        handler: String,
    },
    /// A content type is invalid.
    #[error("{service}/{handler}: {source}")]
    ContentType {
        /// The service.
        service: String,
        /// The handler.
        handler: String,
        /// The cause.
        source: ContentTypeRuleError,
    },
    /// A JSON Schema is invalid.
    #[error("{service}/{handler}: invalid JSON schema of the {part}: {reason}")]
    JsonSchema {
        /// The service.
        service: String,
        /// The handler.
        handler: String,
        /// `input` or `output`.
        part: &'static str,
        /// The cause.
        reason: &'static str,
    },
}

impl RegisterError {
    /// The documented error code, if there is one.
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::KindChanged(_) => Some(ErrorCode::Meta0006),
            Self::HasTraffic(_)
            | Self::CodeVersion { .. }
            | Self::VersionOfHandler { .. }
            | Self::ContentType { .. }
            | Self::JsonSchema { .. } => None,
        }
    }
}

/// Why a deployment cannot be updated in place. The schema is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateDeploymentError {
    /// The deployment does not exist.
    #[error("not found in the schema registry: deployment with id '{0}'")]
    NotFound(DeploymentId),
    /// The protocol versions differ. Running invocations may be pinned to a version that the new
    /// endpoint does not support.
    #[error(
        "the new endpoint supports the service protocol versions {found_min} to {found_max}, \
         but the deployment was registered with {min} to {max}: the versions must match"
    )]
    ProtocolRange {
        /// The lowest registered version.
        min: u32,
        /// The highest registered version.
        max: u32,
        /// The lowest version of the new endpoint.
        found_min: u32,
        /// The highest version of the new endpoint.
        found_max: u32,
    },
    /// The endpoint cannot be registered.
    #[error(transparent)]
    Register(#[from] RegisterError),
}

impl UpdateDeploymentError {
    /// The documented error code, if there is one.
    pub const fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::NotFound(_) => None,
            Self::ProtocolRange { .. } => Some(ErrorCode::Meta0016),
            Self::Register(error) => error.code(),
        }
    }
}

/// Changes to a service by an operator. `None` keeps the current value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServiceChanges {
    /// Whether clients can call the service through the ingress.
    pub public: Option<bool>,
    /// How long the result of an idempotent call is retained.
    pub idempotency_retention: Option<Duration>,
    /// How long the result of a workflow run is retained.
    pub workflow_completion_retention: Option<Duration>,
    /// How long journals are retained.
    pub journal_retention: Option<Duration>,
    /// The time without activity after which the endpoint is asked to suspend.
    pub inactivity_timeout: Option<Duration>,
    /// The additional time without activity after which the attempt is aborted.
    pub abort_timeout: Option<Duration>,
    /// When unused state of an object is deleted. `Some(None)`: never.
    pub state_retention: Option<Option<Duration>>,
    /// The maximum size of an object's state. `Some(None)`: unlimited.
    pub state_size_limit: Option<Option<u64>>,
    /// Whether the service has streams.
    pub streams: Option<bool>,
    /// When an unused stream is deleted. Zero: never.
    pub stream_retention: Option<Duration>,
    /// The maximum size of a stream. Zero: unlimited.
    pub stream_size_limit: Option<u64>,
    /// The time of the change.
    pub at: Timestamp,
}

/// Why a service cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateServiceError {
    /// The service does not exist.
    #[error("The requested service '{0}' does not exist")]
    NotFound(String),
    /// The change sets `workflow_completion_retention`, but the service is not a workflow.
    #[error("modifying retention time for service type {0:?} is unsupported")]
    NotAWorkflow(ServiceKind),
    /// The change sets a limit for state, but the service is not a virtual object.
    #[error("'state_retention' and 'state_size_limit' can only be set for virtual objects, but '{0}' is none")]
    NotAnObject(String),
}

impl Schema {
    /// The deployment at an address. The values of the routing headers are part of the address.
    pub fn deployment_at(
        &self,
        uri: &str,
        additional_headers: &BTreeMap<String, String>,
        routing_headers: &[String],
    ) -> Option<&Deployment> {
        // After updates in place, several deployments can have the same address. Use the newest
        // one.
        let newest_first = self.deployments().rev();
        let mut newest_first = newest_first.filter(|deployment| {
            abide_input::address::is_same(&deployment.uri, uri)
                && routing_headers
                    .iter()
                    .all(|header| deployment.additional_headers.get(header) == additional_headers.get(header))
        });
        newest_first.next()
    }
}

/// Registers an endpoint. Its services become the latest revisions.
pub fn register(
    schema: &Schema,
    discovered: Discovered,
    options: &RegisterOptions<'_>,
) -> Result<(Schema, Registered), RegisterError> {
    let known = schema.deployment_at(&discovered.uri, &discovered.additional_headers, options.routing_headers);
    let registered = match known {
        None => Registered::Created(options.id),
        Some(known) if options.force => Registered::Replaced(known.id),
        Some(known) => return Ok((schema.clone(), Registered::Unchanged(known.id))),
    };
    let breaking = options.breaking || options.force;
    let services = revisions(schema, &discovered.manifest, breaking)?;
    let deployment = Deployment {
        id: registered.deployment(),
        uri: discovered.uri,
        role: discovered.role,
        id_token: discovered.id_token,
        protocol_type: protocol_type(&discovered.manifest),
        http_version: discovered.http_version,
        requests: discovered.requests,
        additional_headers: discovered.additional_headers,
        metadata: discovered.metadata,
        created_at: options.at,
        min_protocol_version: discovered.manifest.protocol_min,
        max_protocol_version: discovered.manifest.protocol_max,
        sdk_version: discovered.sdk_version,
        services,
    };
    let mut traffic = schema.traffic().clone();
    traffic.activate(deployment.id);
    Ok((schema.with_discovered(deployment, traffic), registered))
}

/// Changes the endpoint of a deployment in place, so that invocations that are pinned to it use the new endpoint. The
/// deployment keeps its recorded services unless `overwrite` is set.
pub fn update_deployment(
    schema: &Schema,
    id: DeploymentId,
    discovered: Discovered,
    overwrite: bool,
) -> Result<Schema, UpdateDeploymentError> {
    let old = schema.deployment(id).ok_or(UpdateDeploymentError::NotFound(id))?;
    let manifest = &discovered.manifest;
    if (old.min_protocol_version, old.max_protocol_version) != (manifest.protocol_min, manifest.protocol_max) {
        return Err(UpdateDeploymentError::ProtocolRange {
            min: old.min_protocol_version,
            max: old.max_protocol_version,
            found_min: manifest.protocol_min,
            found_max: manifest.protocol_max,
        });
    }
    let services = if overwrite {
        let mut services = revisions(schema, manifest, true)?;
        for (name, service) in &mut services {
            // This must not redirect new requests, so a service that the deployment did not offer before gets revision
            // 1. The later deployment wins a tie, so it gets revision 0 if an earlier one serves revision 1.
            let would_win = schema.service(name).is_ok_and(|current| current.revision <= 1 && current.deployment < id);
            service.revision = old.services.get(name).map_or(u32::from(!would_win), |recorded| recorded.revision);
        }
        services
    } else {
        old.services.clone()
    };
    let mut traffic = schema.traffic().clone();
    // End the deployment's ramp, because its evidence describes the code and the handlers that it began with.
    if overwrite || old.uri != discovered.uri {
        traffic.ramps.remove(&id);
    }
    let is_standby = old.services.keys().any(|name| schema.is_standby(id, name));
    for name in services.keys().filter(|_| overwrite) {
        if let Some((candidate, ..)) = schema.side_of(id, name) {
            traffic.ramps.remove(&candidate);
        }
        if is_standby && !old.services.contains_key(name) {
            traffic.standby.insert((id, name.clone()));
        }
    }
    let updated = Deployment {
        uri: discovered.uri,
        role: discovered.role,
        id_token: discovered.id_token,
        protocol_type: protocol_type(manifest),
        http_version: discovered.http_version,
        requests: discovered.requests,
        additional_headers: discovered.additional_headers,
        sdk_version: discovered.sdk_version,
        services,
        ..old.clone()
    };
    Ok(schema.with_discovered(updated, traffic))
}

/// Changes the settings of a service. They carry over to its other revisions, unless the code of those declares another
/// value than that of the current one.
pub fn update_service(schema: &Schema, name: &str, changes: &ServiceChanges) -> Result<Schema, UpdateServiceError> {
    let current = schema.current_revision(name).ok_or_else(|| UpdateServiceError::NotFound(name.to_owned()))?;
    if changes.workflow_completion_retention.is_some() && current.kind != ServiceKind::Workflow {
        return Err(UpdateServiceError::NotAWorkflow(current.kind));
    }
    if (changes.state_retention.is_some() || changes.state_size_limit.is_some())
        && current.kind != ServiceKind::VirtualObject
    {
        return Err(UpdateServiceError::NotAnObject(name.to_owned()));
    }
    let mut limits = current.state_limits;
    if let Some(retention) = changes.state_retention {
        let since = limits.expiry.map_or(changes.at, |expiry| expiry.since);
        limits.expiry = retention.map(|after| StateExpiry { after, since });
    }
    limits.size_max = changes.state_size_limit.unwrap_or(limits.size_max);
    let streams = StreamSettings {
        enabled: changes.streams.unwrap_or(current.streams.enabled),
        retention: changes.stream_retention.unwrap_or(current.streams.retention),
        size_max: changes.stream_size_limit.unwrap_or(current.streams.size_max),
    };
    Ok(schema.with_settings(name, |id, revision| {
        revision.follow(current, changes);
        if schema.is_current(id, name) {
            revision.definition_mut().state_limits = limits;
            revision.definition_mut().streams = streams;
        }
    }))
}

/// The code version in the metadata of a discovered service. Fails if it is invalid or misplaced.
pub fn declared_version(service: &ServiceManifest) -> Result<Option<CodeVersion>, RegisterError> {
    let declared = service.metadata.get(CodeVersion::METADATA_KEY);
    for handler in &service.handlers {
        let own = handler.metadata.get(CodeVersion::METADATA_KEY);
        if own.is_some() && own != declared {
            return Err(RegisterError::VersionOfHandler {
                service: service.name.clone(),
                handler: handler.name.clone(),
            });
        }
    }
    let version = declared.map(|text| text.parse()).transpose();
    version.map_err(|cause| RegisterError::CodeVersion { service: service.name.clone(), cause })
}

fn protocol_type(manifest: &Manifest) -> ProtocolType {
    match manifest.protocol_mode {
        manifest::ProtocolMode::BidiStream => ProtocolType::BidiStream,
        manifest::ProtocolMode::RequestResponse => ProtocolType::RequestResponse,
    }
}

fn revisions(
    schema: &Schema,
    manifest: &Manifest,
    breaking: bool,
) -> Result<BTreeMap<String, ServiceRevision>, RegisterError> {
    let sources = schema.sources_of_settings();
    let mut services = BTreeMap::new();
    for service in &manifest.services {
        let latest = schema.service(&service.name).ok();
        if latest.is_some_and(|latest| latest.kind != service.kind) && !breaking {
            return Err(RegisterError::KindChanged(service.name.clone()));
        }
        let mut revision = ServiceRevision::new(schema.next_revision(&service.name), Arc::new(definition(service)?));
        if let Some(source) = sources.get(service.name.as_str()) {
            revision.inherit(source);
        }
        services.insert(service.name.clone(), revision);
    }
    Ok(services)
}

fn definition(service: &ServiceManifest) -> Result<ServiceDefinition, RegisterError> {
    declared_version(service)?;
    let mut handlers = BTreeMap::new();
    for manifest in &service.handlers {
        handlers.insert(manifest.name.clone(), Arc::new(handler(&service.name, manifest)?));
    }
    let mut definition = ServiceDefinition {
        name: service.name.clone(),
        kind: service.kind,
        public: !service.settings.ingress_private.unwrap_or(false),
        documentation: service.documentation.clone(),
        metadata: service.metadata.clone(),
        overrides: overrides(&service.settings),
        declared: Declared::default(),
        state_limits: StateLimits::default(),
        streams: StreamSettings::default(),
        handlers,
    };
    definition.declared.settings = definition.tunables();
    Ok(definition)
}

fn handler(service: &str, manifest: &HandlerManifest) -> Result<Handler, RegisterError> {
    let check_schema = |part, schema: &Option<Value>| match schema {
        Some(schema) => check_json_schema(schema).map_err(|reason| RegisterError::JsonSchema {
            service: service.to_owned(),
            handler: manifest.name.clone(),
            part,
            reason,
        }),
        None => Ok(()),
    };
    let rule = |text: &str| {
        text.parse::<ContentTypeRule>().map_err(|source| RegisterError::ContentType {
            service: service.to_owned(),
            handler: manifest.name.clone(),
            source,
        })
    };
    let input = match &manifest.input {
        None => InputRules::default(),
        Some(input) => {
            check_schema("input", &input.json_schema)?;
            InputRules::of_manifest(
                input.required,
                input.content_type.as_deref().map(rule).transpose()?,
                input.json_schema.as_ref().map(JsonSchema::from),
            )
        }
    };
    let output = match &manifest.output {
        None => OutputRule::default(),
        Some(output) => {
            check_schema("output", &output.json_schema)?;
            // The content type is sent unchanged, so it only has to be a valid header value.
            if let Some(content_type) = &output.content_type
                && !content_type.bytes().all(|byte| (b' '..=b'~').contains(&byte))
            {
                return Err(RegisterError::ContentType {
                    service: service.to_owned(),
                    handler: manifest.name.clone(),
                    source: ContentTypeRuleError(content_type.clone()),
                });
            }
            OutputRule {
                content_type: output.content_type.clone(),
                set_if_empty: output.set_content_type_if_empty,
                schema: output.json_schema.as_ref().map(JsonSchema::from),
            }
        }
    };
    let mut overrides = overrides(&manifest.settings);
    if manifest.kind == HandlerKind::Workflow {
        overrides.workflow_completion_retention = manifest.workflow_completion_retention;
    }
    Ok(Handler {
        name: manifest.name.clone(),
        kind: manifest.kind,
        public: manifest.settings.ingress_private.map(|private| !private),
        documentation: manifest.documentation.clone(),
        metadata: manifest.metadata.clone(),
        overrides,
        input,
        output,
    })
}

fn overrides(settings: &manifest::Settings) -> Overrides {
    Overrides {
        inactivity_timeout: settings.inactivity_timeout,
        abort_timeout: settings.abort_timeout,
        idempotency_retention: settings.idempotency_retention,
        workflow_completion_retention: None,
        journal_retention: settings.journal_retention,
        enable_lazy_state: settings.enable_lazy_state,
        eager_state_keys: settings.eager_state_keys.as_ref().map(|keys| keys.iter().cloned().collect()),
        preemptable: settings.preemptable,
        retry: RetryOverrides {
            initial: settings.retry_initial_interval,
            factor: settings.retry_exponentiation_factor,
            max_interval: settings.retry_max_interval,
            max_attempts: settings.retry_max_attempts.map(|attempts| u32::try_from(attempts).unwrap_or(u32::MAX)),
            on_max_attempts: settings.retry_on_max_attempts.map(|choice| match choice {
                manifest::OnMaxAttempts::Pause => OnMaxAttempts::Pause,
                manifest::OnMaxAttempts::Kill => OnMaxAttempts::Kill,
            }),
        },
    }
}

/// Checks that a JSON Schema is well-formed and has no external references, so that clients of the
/// admin API can resolve it. The server does not enforce schemas.
fn check_json_schema(schema: &Value) -> Result<(), &'static str> {
    const TYPES: [&str; 7] = ["array", "boolean", "integer", "null", "number", "object", "string"];
    let is_type = |value: &Value| value.as_str().is_some_and(|name| TYPES.contains(&name));
    if !schema.is_object() && !schema.is_boolean() {
        return Err("a schema must be an object or a boolean");
    }
    // A stack instead of recursion, because the endpoint determines the depth.
    let mut open = vec![schema];
    while let Some(value) = open.pop() {
        let Value::Object(fields) = value else {
            open.extend(value.as_array().into_iter().flatten());
            continue;
        };
        for (name, value) in fields {
            match (name.as_str(), value) {
                ("$ref", Value::String(reference)) if !reference.starts_with('#') => {
                    return Err("a $ref must refer to the same schema");
                }
                ("type", Value::Array(types)) if types.iter().all(is_type) => {}
                ("type", name) if is_type(name) => {}
                ("type", _) => return Err("unknown JSON type"),
                // These contain values, not schemas.
                ("const" | "default" | "enum" | "examples", _) => {}
                // These contain schemas under arbitrary names.
                (
                    "$defs" | "definitions" | "dependentSchemas" | "patternProperties" | "properties",
                    Value::Object(schemas),
                ) => open.extend(schemas.values()),
                (_, value) => open.push(value),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests;
