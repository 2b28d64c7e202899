//! Services and handlers with the defaults of the server applied, as requests use them. Start at [`ServiceView`].

use std::collections::BTreeMap;

use abide_service_protocol::replay::can_replay;
use abide_types::{CodeVersion, DeploymentId, HandlerKind, InvocationTarget, ServiceKind};

use crate::deployment::{Deployment, ServiceRevision};
use crate::object_state::StateLimits;
use crate::payload::{InputRules, OutputRule};
use crate::settings::{Defaults, HandlerSettings, Retention};
use crate::streams::StreamSettings;

/// Why a handler cannot be invoked. Clients of the ingress see these messages.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    /// No revision of the service is registered.
    #[error("service '{0}' not found, make sure to register the service before calling it.")]
    ServiceNotFound(String),
    /// The latest revision, or the requested one, does not have the handler.
    #[error(
        "the service '{service}' exists, but the handler '{handler}' was not found, \
         check that the handler exists in the latest registered service version."
    )]
    HandlerNotFound {
        /// The service.
        service: String,
        /// The missing handler.
        handler: String,
    },
}

/// A service with all defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceView {
    /// The name of the service.
    pub name: String,
    /// The kind of the service.
    pub kind: ServiceKind,
    /// The revision.
    pub revision: u32,
    /// The version of the code, which new invocations get.
    pub code_version: Option<CodeVersion>,
    /// The deployment that offers this revision.
    pub deployment: DeploymentId,
    /// Whether clients can call the service through the ingress.
    pub public: bool,
    /// Whether its deployment supports a protocol version of this engine.
    pub supported: bool,
    /// The defaults for its handlers.
    pub settings: HandlerSettings,
    /// The limits for the state of its objects.
    pub state_limits: StateLimits,
    /// The settings for its streams.
    pub streams: StreamSettings,
    /// Boxed, because a map allocates room for eleven values at a time.
    handlers: BTreeMap<String, Box<ResolvedHandler>>,
}

impl ServiceView {
    /// Applies `defaults` to a service of a deployment.
    pub fn new(deployment: &Deployment, service: &ServiceRevision, defaults: &Defaults) -> Self {
        let code_version = service.code_version();
        let handlers = service.handlers.values().map(|handler| {
            let settings = HandlerSettings::effective(&[&handler.overrides, &service.overrides], defaults);
            let resolved = ResolvedHandler {
                service: service.name.clone(),
                handler: handler.name.clone(),
                service_kind: service.kind,
                handler_kind: handler.kind,
                public: service.public && handler.public.unwrap_or(true),
                deployment: deployment.id,
                revision: service.revision,
                code_version,
                input: handler.input.clone(),
                output: handler.output.clone(),
                settings: if can_replay(&service.metadata, &handler.metadata) {
                    settings
                } else {
                    settings.without_replay()
                },
            };
            (handler.name.clone(), Box::new(resolved))
        });
        Self {
            name: service.name.clone(),
            kind: service.kind,
            revision: service.revision,
            deployment: deployment.id,
            code_version,
            public: service.public,
            supported: deployment.is_supported(),
            settings: HandlerSettings::effective(&[&service.overrides], defaults),
            state_limits: service.state_limits,
            streams: service.streams,
            handlers: handlers.collect(),
        }
    }

    /// Returns one of its handlers.
    pub fn handler(&self, name: &str) -> Result<&ResolvedHandler, ResolveError> {
        self.find_handler(name)
            .ok_or_else(|| ResolveError::HandlerNotFound { service: self.name.clone(), handler: name.to_owned() })
    }

    /// Like [`Self::handler`], without allocating an error.
    pub(crate) fn find_handler(&self, name: &str) -> Option<&ResolvedHandler> {
        self.handlers.get(name).map(Box::as_ref)
    }

    /// The handlers of the service, by name.
    pub fn handlers(&self) -> impl Iterator<Item = &ResolvedHandler> {
        self.handlers.values().map(Box::as_ref)
    }
}

/// A handler with all defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct ResolvedHandler {
    /// The name of the service.
    pub service: String,
    /// The name of the handler.
    pub handler: String,
    /// Kind of the service.
    pub service_kind: ServiceKind,
    /// Kind of the handler.
    pub handler_kind: HandlerKind,
    /// Whether clients can call the handler through the ingress, which requires that both the handler and its service
    /// are public.
    pub public: bool,
    /// The deployment that offers this revision of the handler.
    pub deployment: DeploymentId,
    /// The revision of the service in this deployment.
    pub revision: u32,
    /// The code version of the service in this deployment.
    pub code_version: Option<CodeVersion>,
    /// The accepted input.
    pub input: InputRules,
    /// The output.
    pub output: OutputRule,
    /// The settings for running the handler.
    pub settings: HandlerSettings,
}

impl ResolvedHandler {
    /// Creates the target of an invocation. `key` must be set exactly for keyed services.
    pub fn target(&self, key: Option<String>) -> InvocationTarget {
        debug_assert_eq!(key.is_some(), self.service_kind.is_keyed());
        InvocationTarget {
            service: self.service.clone(),
            key,
            handler: self.handler.clone(),
            service_kind: self.service_kind,
            handler_kind: self.handler_kind,
        }
    }

    /// How long an invocation of this handler is retained; see [`HandlerSettings::retention`].
    pub fn retention(&self, idempotent: bool) -> Retention {
        self.settings.retention(self.handler_kind, idempotent)
    }
}
