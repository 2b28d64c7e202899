//! The registered deployments and services, with an index for lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_input::address::runners_at;
use abide_service_protocol::replay::can_replay;
use abide_types::{DeploymentId, HandlerKind, InvocationTarget, ServiceKind, Timestamp};

use crate::evidence::Side;
use crate::function::FunctionArn;
use crate::id_token::IdToken;
use crate::kafka::Kafka;
use crate::object_state::StateLimits;
use crate::payload::{InputRules, OutputRule};
use crate::ramp::Ramp;
use crate::settings::{Defaults, HandlerSettings, Overrides, Retention};
use crate::streams::StreamSettings;
use crate::traffic::{Release, Traffic};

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
    /// Whether the operator allows bidirectional streams over HTTP/1.1. They hang behind a proxy that buffers.
    pub stream_http_11: bool,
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
        self.protocol_type == ProtocolType::BidiStream
            && (self.http_version == HttpVersion::Http2 || self.stream_http_11 && !self.is_function())
    }

    /// Whether the deployment is an AWS Lambda function.
    pub fn is_function(&self) -> bool {
        FunctionArn::is_arn(&self.uri)
    }

    /// Whether the deployment supports a protocol version of this engine, which new invocations require.
    pub fn is_supported(&self) -> bool {
        self.min_protocol_version <= PROTOCOL_MAX && self.max_protocol_version >= PROTOCOL_MIN
    }
}

/// A service as offered by one deployment.
#[derive(Debug, Clone, PartialEq)]
pub struct ServiceRevision {
    /// The name of the service.
    pub name: String,
    /// The kind of the service. It is the same in all revisions unless a breaking change was allowed.
    pub kind: ServiceKind,
    /// The number of this revision, which grows with each registration of the service. New invocations use the highest
    /// revision that is not on standby.
    pub revision: u32,
    /// Whether clients can call the service through the ingress.
    pub public: bool,
    /// The description from the SDK.
    pub documentation: Option<String>,
    /// Labels from the SDK.
    pub metadata: BTreeMap<String, String>,
    /// The settings of the service, which override the defaults of the server.
    pub overrides: Overrides,
    /// The limits for the state of its objects.
    pub state_limits: StateLimits,
    /// The settings for its streams.
    pub streams: StreamSettings,
    /// The handlers of the service, by name.
    pub handlers: BTreeMap<String, Handler>,
}

/// A handler as offered by one deployment.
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
    handlers: BTreeMap<String, ResolvedHandler>,
}

impl ServiceView {
    /// Returns one of its handlers.
    pub fn handler(&self, name: &str) -> Result<&ResolvedHandler, ResolveError> {
        self.handlers
            .get(name)
            .ok_or_else(|| ResolveError::HandlerNotFound { service: self.name.clone(), handler: name.to_owned() })
    }

    /// The handlers of the service, by name.
    pub fn handlers(&self) -> impl Iterator<Item = &ResolvedHandler> {
        self.handlers.values()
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

/// All registered deployments, services and subscriptions.
///
/// Invariant: the index is derived from `deployments`, `traffic` and `defaults`. Every change rebuilds it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Schema {
    deployments: BTreeMap<DeploymentId, Deployment>,
    kafka: Arc<Kafka>,
    traffic: Arc<Traffic>,
    defaults: Defaults,
    /// The candidate of each service that has a ramp.
    candidates: BTreeMap<String, DeploymentId>,
    offered: BTreeMap<DeploymentId, BTreeMap<String, Arc<ServiceView>>>,
    latest: BTreeMap<String, Arc<ServiceView>>,
    /// The name of the runners of each deployment with the scheme `connect`.
    runners: BTreeMap<DeploymentId, String>,
}

impl Schema {
    /// Creates a schema from deployments.
    pub fn new(deployments: impl IntoIterator<Item = Deployment>, defaults: Defaults) -> Self {
        let deployments = deployments.into_iter().map(|deployment| (deployment.id, deployment)).collect();
        Self::indexed(deployments, Arc::default(), Traffic::default(), defaults)
    }

    pub(crate) fn indexed(
        deployments: BTreeMap<DeploymentId, Deployment>,
        kafka: Arc<Kafka>,
        mut traffic: Traffic,
        defaults: Defaults,
    ) -> Self {
        let exists = |(id, name): &(DeploymentId, String)| {
            deployments.get(id).is_some_and(|deployment| deployment.services.contains_key(name))
        };
        traffic.standby.retain(exists);
        let ramped = traffic.standby.iter().filter(|(id, _)| traffic.ramps.contains_key(id));
        let candidates: BTreeMap<_, _> = ramped.map(|(id, name)| (name.clone(), *id)).collect();
        traffic.ramps.retain(|id, _| candidates.values().any(|candidate| candidate == id));
        let mut offered: BTreeMap<DeploymentId, BTreeMap<String, Arc<ServiceView>>> = BTreeMap::new();
        let mut latest: BTreeMap<String, Arc<ServiceView>> = BTreeMap::new();
        for deployment in deployments.values() {
            for service in deployment.services.values() {
                let view = Arc::new(view(deployment, service, &defaults));
                // Deployments are ordered by id, so the later one of two equal revisions is used.
                let is_newest = latest.get(&service.name).is_none_or(|known| known.revision <= view.revision);
                if is_newest && !traffic.is_standby(deployment.id, &service.name) {
                    latest.insert(service.name.clone(), view.clone());
                }
                offered.entry(deployment.id).or_default().insert(service.name.clone(), view);
            }
        }
        let runners = deployments
            .values()
            .filter_map(|deployment| Some((deployment.id, runners_at(&deployment.uri)?.ok()?)))
            .collect();
        Self { deployments, kafka, traffic: Arc::new(traffic), defaults, candidates, offered, latest, runners }
    }

    /// Returns this schema with other deployments and traffic. Every change of a current deployment goes through here.
    ///
    /// Services keep their settings for state and streams. Private services stay private, except at `discovered`, whose
    /// endpoint has just declared their visibility. Ends the ramp of each service whose current revision changes,
    /// because its comparison no longer holds.
    fn changed(
        &self,
        mut deployments: BTreeMap<DeploymentId, Deployment>,
        traffic: Traffic,
        discovered: Option<DeploymentId>,
    ) -> Self {
        for service in deployments.values_mut().flat_map(|deployment| deployment.services.values_mut()) {
            self.copy_settings_to(service);
        }
        let next = Self::indexed(deployments, self.kafka.clone(), traffic, self.defaults.clone());
        let next = next.keep_private(self, discovered);
        let current =
            |schema: &Self, name: &str| schema.latest.get(name).map(|service| (service.deployment, service.revision));
        let mut traffic = next.traffic().clone();
        for (name, candidate) in &next.candidates {
            if current(self, name) != current(&next, name) {
                traffic.ramps.remove(candidate);
            }
        }
        if traffic == *next.traffic {
            next
        } else {
            Self::indexed(next.deployments, next.kafka, traffic, next.defaults)
        }
    }

    /// Gives a revision the settings of its service for state and streams. All revisions get them, so that they outlast
    /// a time in which the service has only deployments on standby.
    fn copy_settings_to(&self, service: &mut ServiceRevision) {
        let current = self.latest.get(&service.name);
        let Some(source) = current.or_else(|| self.offered.values().find_map(|services| services.get(&service.name)))
        else {
            return;
        };
        service.streams = source.streams;
        service.state_limits = if source.kind == service.kind { source.state_limits } else { StateLimits::default() };
        // Uses of state are recorded only while a current revision has an expiry. After an interruption, the expiry
        // would delete state that is in use.
        if current.is_none() {
            service.state_limits.expiry = None;
        }
    }

    /// Makes the services private that were private in `before`, unless their current deployment is `except`.
    #[must_use]
    pub fn keep_private(mut self, before: &Self, except: Option<DeploymentId>) -> Self {
        let mut is_changed = false;
        for old in before.services().filter(|service| !service.public) {
            if let Some(new) =
                self.latest.get(&old.name).filter(|service| service.public && Some(service.deployment) != except)
                && let Some(deployment) = self.deployments.get_mut(&new.deployment)
                && let Some(service) = deployment.services.get_mut(&old.name)
            {
                service.public = false;
                is_changed = true;
            }
        }
        if !is_changed {
            return self;
        }
        Self::indexed(self.deployments, self.kafka, Arc::unwrap_or_clone(self.traffic), self.defaults)
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// The registered Kafka clusters and subscriptions.
    pub(crate) fn kafka(&self) -> &Kafka {
        &self.kafka
    }

    /// Returns this schema with `change` applied to the Kafka clusters and subscriptions.
    #[must_use]
    pub(crate) fn change_kafka(&self, change: impl FnOnce(&mut Kafka)) -> Self {
        let mut next = self.clone();
        change(Arc::make_mut(&mut next.kafka));
        next
    }

    /// Whether both schemas have the same registrations. Ignores the defaults of the server.
    pub fn registers_the_same(&self, other: &Self) -> bool {
        self.deployments == other.deployments && self.kafka == other.kafka && self.traffic == other.traffic
    }

    /// The defaults of the server.
    pub fn defaults(&self) -> &Defaults {
        &self.defaults
    }

    /// Returns the handler for new invocations of `service/handler`.
    pub fn resolve(&self, service: &str, handler: &str) -> Result<&ResolvedHandler, ResolveError> {
        self.service(service)?.handler(handler)
    }

    /// The ramp for which invocations of `service` at `deployment` count: its candidate, the ramp, and the deployment's
    /// side in it. A service that only the candidate has also counts. `None` if the deployment is on neither side of a
    /// ramp.
    pub fn side_of(&self, deployment: DeploymentId, service: &str) -> Option<(DeploymentId, &Ramp, Side)> {
        let of_service = self.candidate_of(service).filter(|_| self.is_current(deployment, service));
        of_service
            .map(|(candidate, ramp)| (candidate, ramp, Side::Current))
            .or_else(|| Some((deployment, self.ramp(deployment)?, Side::Candidate)))
    }

    /// The candidate of a service, if it has a ramp.
    pub fn candidate_of(&self, service: &str) -> Option<(DeploymentId, &Ramp)> {
        let candidate = *self.candidates.get(service)?;
        Some((candidate, self.ramp(candidate)?))
    }

    /// The deployments whose processes dial in, each with the name of those runners.
    pub fn runners(&self) -> &BTreeMap<DeploymentId, String> {
        &self.runners
    }

    /// The handlers that the runners of each name must have, as `service/handler`.
    pub fn handlers_of_runners(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for (id, name) in &self.runners {
            let services = self.deployments[id].services.values();
            let handlers = services
                .flat_map(|service| service.handlers.keys().map(|handler| format!("{}/{handler}", service.name)));
            all.entry(name.clone()).or_default().extend(handlers);
        }
        all
    }

    /// The ramp of a candidate.
    pub fn ramp(&self, candidate: DeploymentId) -> Option<&Ramp> {
        self.traffic.ramps.get(&candidate)
    }

    /// All ramps with their candidates.
    pub fn ramps(&self) -> impl Iterator<Item = (DeploymentId, &Ramp)> {
        self.traffic.ramps.iter().map(|(id, ramp)| (*id, ramp))
    }

    /// The last changes of the traffic, the oldest first.
    pub fn releases(&self) -> &[Release] {
        &self.traffic.releases
    }

    /// Whether a deployment has the latest revision of a service.
    pub fn is_current(&self, deployment: DeploymentId, service: &str) -> bool {
        self.latest.get(service).is_some_and(|view| view.deployment == deployment)
    }

    /// Whether a service of a deployment is on standby.
    pub fn is_standby(&self, deployment: DeploymentId, service: &str) -> bool {
        self.traffic.is_standby(deployment, service)
    }

    /// Whether a deployment receives new invocations.
    pub fn has_traffic(&self, deployment: &Deployment) -> bool {
        let mut services = deployment.services.keys();
        self.ramp(deployment.id).is_some() || services.any(|name| self.is_current(deployment.id, name))
    }

    /// Whether only nodes with `Feature::Traffic` can read this schema.
    pub fn needs_traffic_feature(&self) -> bool {
        !self.traffic.standby.is_empty()
    }

    /// A revision number that is higher than all registered revisions of a service.
    pub(crate) fn next_revision(&self, service: &str) -> u32 {
        let offers = self.deployments().filter_map(|deployment| deployment.services.get(service));
        1 + offers.map(|offer| offer.revision).max().unwrap_or(0)
    }

    /// Returns the handler `service/handler` as offered by `deployment`, for invocations that are
    /// pinned to it.
    pub fn resolve_at(
        &self,
        deployment: DeploymentId,
        service: &str,
        handler: &str,
    ) -> Result<&ResolvedHandler, ResolveError> {
        self.offered
            .get(&deployment)
            .and_then(|services| services.get(service))
            .ok_or_else(|| ResolveError::ServiceNotFound(service.to_owned()))?
            .handler(handler)
    }

    /// Whether a handler replays its journal at a deployment. Without a deployment that has the handler, its current
    /// revision decides.
    pub fn can_replay(&self, at: Option<DeploymentId>, service: &str, handler: &str) -> bool {
        let found = at.and_then(|at| self.offer(at, service, handler));
        found.or_else(|| self.resolve_retained(service, handler).ok()).is_none_or(|handler| handler.settings.can_replay)
    }

    /// Like [`Self::resolve_at`], without allocating an error.
    pub(crate) fn offer(&self, deployment: DeploymentId, service: &str, handler: &str) -> Option<&ResolvedHandler> {
        self.offered.get(&deployment)?.get(service)?.handlers.get(handler)
    }

    /// Returns the latest revision of a service.
    pub fn service(&self, service: &str) -> Result<&ServiceView, ResolveError> {
        self.latest.get(service).map(Arc::as_ref).ok_or_else(|| ResolveError::ServiceNotFound(service.to_owned()))
    }

    /// The latest revision of every service, by name.
    pub fn services(&self) -> impl Iterator<Item = &ServiceView> {
        self.latest.values().map(Arc::as_ref)
    }

    /// The services that one deployment offers, by name.
    pub fn services_of(&self, deployment: DeploymentId) -> impl Iterator<Item = &ServiceView> {
        self.offered.get(&deployment).into_iter().flat_map(|services| services.values().map(Arc::as_ref))
    }

    /// Returns a deployment.
    pub fn deployment(&self, id: DeploymentId) -> Option<&Deployment> {
        self.deployments.get(&id)
    }

    /// The deployment that offers the latest revision of a service.
    pub fn latest_deployment_of(&self, service: &str) -> Option<&Deployment> {
        let view = self.latest.get(service)?;
        self.deployments.get(&view.deployment)
    }

    /// All deployments, ordered by id.
    pub fn deployments(&self) -> impl DoubleEndedIterator<Item = &Deployment> {
        self.deployments.values()
    }

    /// Returns this schema with a deployment in which only settings have changed.
    #[must_use]
    pub(crate) fn with_settings(&self, deployment: Deployment) -> Self {
        let deployments = self.deployments_with(deployment);
        Self::indexed(deployments, self.kafka.clone(), self.traffic().clone(), self.defaults.clone())
    }

    /// Returns this schema with a deployment added or replaced, and with `traffic` instead of its own.
    #[must_use]
    pub(crate) fn with_traffic(&self, deployment: Deployment, traffic: Traffic) -> Self {
        self.changed(self.deployments_with(deployment), traffic, None)
    }

    /// Like [`Self::with_traffic`], but the deployment decides which of its services are public.
    #[must_use]
    pub(crate) fn with_discovered(&self, deployment: Deployment, traffic: Traffic) -> Self {
        let id = deployment.id;
        self.changed(self.deployments_with(deployment), traffic, Some(id))
    }

    fn deployments_with(&self, deployment: Deployment) -> BTreeMap<DeploymentId, Deployment> {
        let mut deployments = self.deployments.clone();
        deployments.insert(deployment.id, deployment);
        deployments
    }

    /// Returns this schema without a deployment, or `None` if it does not exist. The previous
    /// revisions of its services become the latest again. Services without other revisions are
    /// removed.
    #[must_use]
    pub fn without_deployment(&self, id: DeploymentId) -> Option<Self> {
        self.deployment(id)?;
        Some(self.without_deployments(&BTreeSet::from([id])))
    }

    /// Whether only other services can call the handler of `target`. False for unknown handlers.
    pub fn is_private(&self, target: &InvocationTarget) -> bool {
        let handler = self.resolve_retained(&target.service, &target.handler);
        handler
            .is_ok_and(|handler| !handler.public || self.service(&target.service).is_ok_and(|service| !service.public))
    }

    /// Returns this schema without several deployments.
    #[must_use]
    pub fn without_deployments(&self, ids: &BTreeSet<DeploymentId>) -> Self {
        let mut deployments = self.deployments.clone();
        deployments.retain(|id, _| !ids.contains(id));
        self.changed(deployments, self.traffic().clone(), None)
    }
}

fn view(deployment: &Deployment, service: &ServiceRevision, defaults: &Defaults) -> ServiceView {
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
            input: handler.input.clone(),
            output: handler.output.clone(),
            settings: if can_replay(&service.metadata, &handler.metadata) {
                settings
            } else {
                settings.without_replay()
            },
        };
        (handler.name.clone(), resolved)
    });
    ServiceView {
        name: service.name.clone(),
        kind: service.kind,
        revision: service.revision,
        deployment: deployment.id,
        public: service.public,
        supported: deployment.is_supported(),
        settings: HandlerSettings::effective(&[&service.overrides], defaults),
        state_limits: service.state_limits,
        streams: service.streams,
        handlers: handlers.collect(),
    }
}
