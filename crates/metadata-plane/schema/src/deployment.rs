//! A registered endpoint, with the services and handlers that it has declared.
//!
//! A release changes few handlers of an application, and a cluster can keep thousands of releases. Deployments therefore
//! share equal [`ServiceDefinition`]s, and those share equal [`Handler`]s. Start at [`Deployment`].

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use abide_types::{CodeVersion, DeploymentId, HandlerKind, ServiceKind, Timestamp};

use crate::declared::Declared;
use crate::function::FunctionArn;
use crate::id_token::IdToken;
use crate::object_state::StateLimits;
use crate::payload::{InputRules, OutputRule};
use crate::requests::{RequestSettings, Streaming};
use crate::settings::Overrides;
use crate::streams::StreamSettings;

/// The lowest and the highest service protocol version that the engine supports.
pub(crate) const PROTOCOL_MIN: u32 = 5;
pub(crate) const PROTOCOL_MAX: u32 = 8;

/// Whether the request and the response of an attempt can be streamed at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolType {
    /// Request and response are streamed at the same time.
    BidiStream,
    /// The response starts after the request has ended.
    RequestResponse,
}

/// The HTTP version that an endpoint used at discovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1.
    Http11,
    /// HTTP/2.
    Http2,
}

/// A registered endpoint and the services that it offered at discovery.
#[derive(Debug, Clone, PartialEq)]
pub struct Deployment {
    /// The id of the deployment.
    pub id: DeploymentId,
    /// The URI, which ends with a slash if the path is empty, or the ARN of an AWS Lambda function.
    pub uri: String,
    /// The ARN of the role with which a function is called. `None`: the credentials of the node.
    pub role: Option<String>,
    /// The Google ID token for requests to the URI.
    pub id_token: Option<IdToken>,
    /// Whether the endpoint supports bidirectional streams.
    pub protocol_type: ProtocolType,
    /// The HTTP version that the endpoint used at discovery, which is also used for invocations.
    pub http_version: HttpVersion,
    /// The operator's settings for the requests of attempts.
    pub requests: RequestSettings,
    /// Headers for discovery and for every invocation. Names are in lower case.
    pub additional_headers: BTreeMap<String, String>,
    /// Labels of the operator.
    pub metadata: BTreeMap<String, String>,
    /// When the deployment was registered.
    pub created_at: Timestamp,
    /// The lowest service protocol version that the endpoint supports.
    pub min_protocol_version: u32,
    /// The highest service protocol version that the endpoint supports.
    pub max_protocol_version: u32,
    /// The version that the SDK reported.
    pub sdk_version: Option<String>,
    /// The services that the endpoint offers, by name.
    pub services: BTreeMap<String, ServiceRevision>,
}

impl Deployment {
    /// Whether the request of an attempt stays open, so that the handler needs no replay after each step.
    pub fn is_bidirectional(&self) -> bool {
        let is_allowed = match self.requests.streaming {
            Streaming::OverHttp2 => self.http_version == HttpVersion::Http2,
            Streaming::Always => !self.is_function(),
            Streaming::Never => false,
        };
        is_allowed && self.protocol_type == ProtocolType::BidiStream
    }

    /// Whether the deployment is an AWS Lambda function.
    pub fn is_function(&self) -> bool {
        FunctionArn::is_arn(&self.uri)
    }

    /// Whether the deployment supports a protocol version of this engine, which new invocations require.
    pub fn is_supported(&self) -> bool {
        self.min_protocol_version <= PROTOCOL_MAX && self.max_protocol_version >= PROTOCOL_MIN
    }

    /// The names of all handlers, each after the name of its service.
    pub(crate) fn handler_names(&self) -> impl Iterator<Item = (&String, &String)> {
        self.services.iter().flat_map(|(name, service)| service.handlers.keys().map(move |handler| (name, handler)))
    }
}

/// A service as offered by one deployment.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceRevision {
    /// The number of this revision, which grows with each registration of the service. New invocations use the highest
    /// revision that is not on standby.
    pub revision: u32,
    definition: Arc<ServiceDefinition>,
}

impl ServiceRevision {
    /// Creates a revision. Other revisions can have the same definition.
    pub const fn new(revision: u32, definition: Arc<ServiceDefinition>) -> Self {
        Self { revision, definition }
    }

    /// Returns the definition for a change, which does not affect other revisions.
    pub(crate) fn definition_mut(&mut self) -> &mut ServiceDefinition {
        Arc::make_mut(&mut self.definition)
    }
}

impl Deref for ServiceRevision {
    type Target = ServiceDefinition;

    fn deref(&self) -> &ServiceDefinition {
        &self.definition
    }
}

/// The handlers and the settings of a service.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceDefinition {
    /// The name of the service.
    pub name: String,
    /// The kind of the service. It is the same in all revisions unless a breaking change was allowed.
    pub kind: ServiceKind,
    /// Whether clients can call the service through the ingress.
    pub public: bool,
    /// The description from the SDK.
    pub documentation: Option<String>,
    /// Labels from the SDK.
    pub metadata: BTreeMap<String, String>,
    /// The settings of the service, which override the defaults of the server.
    pub overrides: Overrides,
    /// What the code has declared. `public` and `overrides` also contain the changes of operators.
    pub declared: Declared,
    /// The limits for the state of its objects.
    pub state_limits: StateLimits,
    /// The settings for its streams.
    pub streams: StreamSettings,
    /// The handlers of the service, by name.
    pub handlers: BTreeMap<String, Arc<Handler>>,
}

impl ServiceDefinition {
    /// The version in the metadata. Abide 0.6.0 stored any text there, so an invalid value counts as no version.
    pub fn code_version(&self) -> Option<CodeVersion> {
        self.metadata.get(CodeVersion::METADATA_KEY)?.parse().ok()
    }
}

/// The definition of a handler.
#[derive(Debug, Clone, PartialEq)]
pub struct Handler {
    /// The name of the handler.
    pub name: String,
    /// The kind of the handler, which determines what can run concurrently for the same key.
    pub kind: HandlerKind,
    /// Whether clients can call the handler through the ingress. `None`: as set on the service.
    pub public: Option<bool>,
    /// The description from the SDK.
    pub documentation: Option<String>,
    /// Labels from the SDK.
    pub metadata: BTreeMap<String, String>,
    /// The settings of the handler, which override those of its service.
    pub overrides: Overrides,
    /// The accepted input.
    pub input: InputRules,
    /// The output.
    pub output: OutputRule,
}
