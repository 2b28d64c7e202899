//! The JSON format in which the metadata plane stores the schema. No other module knows its field
//! names.

mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_types::{DeploymentId, HandlerKind, ServiceKind, SubscriptionId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::traffic::TrafficDoc;
use crate::id_token::IdToken;
use crate::kafka::{KafkaCluster, Subscription};
use crate::object_state::{StateExpiry, StateLimits};
use crate::payload::{ContentTypeRule, InputRule, InputRules, OutputRule};
use crate::schema::{Deployment, Handler, HttpVersion, ProtocolType, Schema, ServiceRevision};
use crate::settings::{Defaults, OnMaxAttempts, Overrides, RetryOverrides};
use crate::streams::StreamSettings;
use crate::traffic::Traffic;

/// The newest format that this version reads and writes. Documents in a newer format are rejected, because rewriting
/// them would lose data.
const FORMAT: u32 = 4;

/// Why a document cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The document was written by a newer version.
    #[error("unsupported schema format {found}, this version supports up to {FORMAT}: upgrade this node")]
    Newer {
        /// The format of the document.
        found: u32,
    },
    /// The document does not match any known format.
    #[error("invalid schema document")]
    Malformed(#[from] serde_json::Error),
    /// A field has an invalid value.
    #[error("invalid {field} '{value}' in the schema document")]
    BadValue {
        /// The field.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
}

#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

#[derive(Serialize, Deserialize)]
struct Document {
    format: u32,
    deployments: Vec<DeploymentDoc>,
    /// Since format 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    kafka_clusters: Vec<KafkaClusterDoc>,
    /// Since format 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    subscriptions: Vec<SubscriptionDoc>,
    /// Standby and ramps need format 4. Older versions drop past releases when they rewrite the document.
    #[serde(default, skip_serializing_if = "TrafficDoc::is_empty")]
    traffic: TrafficDoc,
}

#[derive(Serialize, Deserialize)]
struct KafkaClusterDoc {
    name: String,
    properties: BTreeMap<String, String>,
    created_at_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct SubscriptionDoc {
    id: String,
    cluster: String,
    topic: String,
    service: String,
    handler: String,
    options: BTreeMap<String, String>,
    /// When the subscription was created. The field needs no new format, although older versions drop it, because it
    /// matters only until the start offsets are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created_at_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct DeploymentDoc {
    id: String,
    /// Since format 3, this can be the ARN of a function.
    uri: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    /// Since format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id_token: Option<IdTokenDoc>,
    protocol_type: ProtocolTypeDoc,
    http_version: HttpVersionDoc,
    /// Set only with the feature `Http1Streams`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stream_http_11: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    additional_headers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    created_at_ms: u64,
    min_protocol_version: u32,
    max_protocol_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sdk_version: Option<String>,
    services: Vec<ServiceDoc>,
}

#[derive(Serialize, Deserialize)]
struct IdTokenDoc {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    audience: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    service_account: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ProtocolTypeDoc {
    BidiStream,
    RequestResponse,
}

#[derive(Serialize, Deserialize)]
enum HttpVersionDoc {
    #[serde(rename = "1.1")]
    Http11,
    #[serde(rename = "2")]
    Http2,
}

#[derive(Serialize, Deserialize)]
struct ServiceDoc {
    name: String,
    kind: ServiceKindDoc,
    revision: u32,
    public: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    documentation: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    #[serde(flatten)]
    overrides: OverridesDoc,
    // Older versions drop these fields when they rewrite the document. State is then unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state_expiry: Option<StateExpiryDoc>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    state_size_max: Option<u64>,
    /// The settings for streams, if they differ from the defaults. The field is set only when all nodes support
    /// streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    streams: Option<StreamsDoc>,
    handlers: Vec<HandlerDoc>,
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
struct HandlerDoc {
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
    Json { content_type: String, schema: Value },
}

#[derive(Serialize, Deserialize)]
struct OutputDoc {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(default)]
    set_if_empty: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    schema: Option<Value>,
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
    // Older versions drop this field when they rewrite the document. State is then loaded on
    // demand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    eager_state_keys: Option<BTreeSet<String>>,
    // Older versions drop this field when they rewrite the document. Invocations can then be suspended early.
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

impl Schema {
    /// Encodes the schema.
    pub fn to_json(&self) -> Vec<u8> {
        let kafka = self.kafka();
        // Write the oldest possible format, so that nodes of previous versions can read it.
        let needs_three = |deployment: &Deployment| deployment.is_function() || deployment.id_token.is_some();
        let has_three = self.deployments().any(needs_three);
        let has_kafka = !kafka.clusters.is_empty() || !kafka.subscriptions.is_empty();
        let document = Document {
            format: match (has_three, has_kafka) {
                _ if self.needs_traffic_feature() => FORMAT,
                (true, _) => 3,
                (false, true) => 2,
                (false, false) => 1,
            },
            deployments: self.deployments().map(DeploymentDoc::from).collect(),
            // Clusters of the configuration file are not stored.
            kafka_clusters: kafka.clusters.values().map(Into::into).collect(),
            subscriptions: self.subscriptions().map(Into::into).collect(),
            traffic: self.traffic().into(),
        };
        serde_json::to_vec(&document).expect("strings, numbers and maps with string keys")
    }

    /// Decodes a document. An empty document is an empty schema, as before the first registration.
    pub fn from_json(json: &[u8], defaults: Defaults) -> Result<Self, DocumentError> {
        if json.is_empty() {
            return Ok(Self::new([], defaults));
        }
        let FormatOnly { format } = serde_json::from_slice(json)?;
        if format > FORMAT {
            return Err(DocumentError::Newer { found: format });
        }
        let document: Document = serde_json::from_slice(json)?;
        let deployments = document
            .deployments
            .into_iter()
            .map(|doc| Deployment::try_from(doc).map(|deployment| (deployment.id, deployment)))
            .collect::<Result<_, _>>()?;
        let clusters = document.kafka_clusters.into_iter().map(KafkaCluster::from);
        let clusters = clusters.map(|cluster| (cluster.name.clone(), cluster));
        let subscriptions = document.subscriptions.into_iter();
        let subscriptions = subscriptions.map(|doc| {
            let subscription = Subscription::try_from(doc)?;
            Ok((subscription.id, subscription))
        });
        let subscriptions = subscriptions.collect::<Result<_, DocumentError>>()?;
        let schema = Self::indexed(deployments, Default::default(), read_traffic(document.traffic)?, defaults);
        Ok(schema.change_kafka(|kafka| {
            kafka.clusters = clusters.collect();
            kafka.subscriptions = subscriptions;
        }))
    }
}

fn read_traffic(doc: TrafficDoc) -> Result<Traffic, DocumentError> {
    let invalid = |value| DocumentError::BadValue { field: "traffic", value };
    Traffic::try_from(doc).map_err(invalid)
}

impl From<&KafkaCluster> for KafkaClusterDoc {
    fn from(cluster: &KafkaCluster) -> Self {
        Self { name: cluster.name.clone(), properties: cluster.properties.clone(), created_at_ms: cluster.created_at.0 }
    }
}

impl From<KafkaClusterDoc> for KafkaCluster {
    fn from(doc: KafkaClusterDoc) -> Self {
        Self { name: doc.name, properties: doc.properties, created_at: Timestamp(doc.created_at_ms) }
    }
}

impl From<&Subscription> for SubscriptionDoc {
    fn from(subscription: &Subscription) -> Self {
        Self {
            id: subscription.id.to_string(),
            cluster: subscription.cluster.clone(),
            topic: subscription.topic.clone(),
            service: subscription.service.clone(),
            handler: subscription.handler.clone(),
            options: subscription.options.clone(),
            created_at_ms: subscription.created_at.map(|at| at.0),
        }
    }
}

impl TryFrom<SubscriptionDoc> for Subscription {
    type Error = DocumentError;

    fn try_from(doc: SubscriptionDoc) -> Result<Self, DocumentError> {
        Ok(Self {
            id: doc
                .id
                .parse::<SubscriptionId>()
                .map_err(|_| DocumentError::BadValue { field: "subscription id", value: doc.id })?,
            cluster: doc.cluster,
            topic: doc.topic,
            service: doc.service,
            handler: doc.handler,
            options: doc.options,
            created_at: doc.created_at_ms.map(Timestamp),
        })
    }
}

impl From<&Deployment> for DeploymentDoc {
    fn from(deployment: &Deployment) -> Self {
        Self {
            id: deployment.id.to_string(),
            uri: deployment.uri.clone(),
            role: deployment.role.clone(),
            id_token: deployment.id_token.as_ref().map(|id_token| IdTokenDoc {
                audience: id_token.audience.clone(),
                service_account: id_token.service_account.clone(),
            }),
            protocol_type: match deployment.protocol_type {
                ProtocolType::BidiStream => ProtocolTypeDoc::BidiStream,
                ProtocolType::RequestResponse => ProtocolTypeDoc::RequestResponse,
            },
            stream_http_11: deployment.stream_http_11,
            http_version: match deployment.http_version {
                HttpVersion::Http11 => HttpVersionDoc::Http11,
                HttpVersion::Http2 => HttpVersionDoc::Http2,
            },
            additional_headers: deployment.additional_headers.clone(),
            metadata: deployment.metadata.clone(),
            created_at_ms: deployment.created_at.0,
            min_protocol_version: deployment.min_protocol_version,
            max_protocol_version: deployment.max_protocol_version,
            sdk_version: deployment.sdk_version.clone(),
            services: deployment.services.values().map(ServiceDoc::from).collect(),
        }
    }
}

impl TryFrom<DeploymentDoc> for Deployment {
    type Error = DocumentError;

    fn try_from(doc: DeploymentDoc) -> Result<Self, DocumentError> {
        let services = doc.services.into_iter().map(ServiceRevision::try_from);
        Ok(Self {
            id: doc
                .id
                .parse::<DeploymentId>()
                .map_err(|_| DocumentError::BadValue { field: "deployment id", value: doc.id })?,
            uri: doc.uri,
            role: doc.role,
            id_token: doc.id_token.map(|doc| IdToken { audience: doc.audience, service_account: doc.service_account }),
            protocol_type: match doc.protocol_type {
                ProtocolTypeDoc::BidiStream => ProtocolType::BidiStream,
                ProtocolTypeDoc::RequestResponse => ProtocolType::RequestResponse,
            },
            stream_http_11: doc.stream_http_11,
            http_version: match doc.http_version {
                HttpVersionDoc::Http11 => HttpVersion::Http11,
                HttpVersionDoc::Http2 => HttpVersion::Http2,
            },
            additional_headers: doc.additional_headers,
            metadata: doc.metadata,
            created_at: Timestamp(doc.created_at_ms),
            min_protocol_version: doc.min_protocol_version,
            max_protocol_version: doc.max_protocol_version,
            sdk_version: doc.sdk_version,
            services: services
                .map(|service| service.map(|service| (service.name.clone(), service)))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl From<&ServiceRevision> for ServiceDoc {
    fn from(service: &ServiceRevision) -> Self {
        Self {
            name: service.name.clone(),
            kind: match service.kind {
                ServiceKind::Service => ServiceKindDoc::Service,
                ServiceKind::VirtualObject => ServiceKindDoc::VirtualObject,
                ServiceKind::Workflow => ServiceKindDoc::Workflow,
            },
            revision: service.revision,
            public: service.public,
            documentation: service.documentation.clone(),
            metadata: service.metadata.clone(),
            overrides: (&service.overrides).into(),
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
            handlers: service.handlers.values().map(HandlerDoc::from).collect(),
        }
    }
}

impl TryFrom<ServiceDoc> for ServiceRevision {
    type Error = DocumentError;

    fn try_from(doc: ServiceDoc) -> Result<Self, DocumentError> {
        let handlers = doc.handlers.into_iter().map(Handler::try_from);
        Ok(Self {
            name: doc.name,
            kind: match doc.kind {
                ServiceKindDoc::Service => ServiceKind::Service,
                ServiceKindDoc::VirtualObject => ServiceKind::VirtualObject,
                ServiceKindDoc::Workflow => ServiceKind::Workflow,
            },
            revision: doc.revision,
            public: doc.public,
            documentation: doc.documentation,
            metadata: doc.metadata,
            overrides: doc.overrides.into(),
            state_limits: StateLimits {
                expiry: doc.state_expiry.map(|doc| StateExpiry {
                    after: Duration::from_millis(doc.after_ms),
                    since: Timestamp(doc.since_ms),
                }),
                size_max: doc.state_size_max,
            },
            streams: doc.streams.map_or_else(StreamSettings::default, |doc| StreamSettings {
                enabled: doc.enabled,
                retention: Duration::from_millis(doc.retention_ms),
                size_max: doc.size_max,
            }),
            handlers: handlers
                .map(|handler| handler.map(|handler| (handler.name.clone(), handler)))
                .collect::<Result<_, _>>()?,
        })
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
                schema: handler.output.schema.clone(),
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
                schema: doc.output.schema,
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
                Self::Json { content_type: content_type.to_string(), schema: schema.clone() }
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
            InputRuleDoc::Json { content_type, schema } => Self::Json { content_type: rule(content_type)?, schema },
        })
    }
}

fn millis(duration: Option<Duration>) -> Option<u64> {
    duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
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
