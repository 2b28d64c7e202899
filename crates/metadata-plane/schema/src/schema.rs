//! The registered deployments and services, with an index for lookups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use abide_input::address::runners_at;
use abide_types::{CodeVersion, DeploymentId, InvocationTarget};

use crate::deployment::{Deployment, ServiceDefinition, ServiceRevision};
use crate::evidence::Side;
use crate::kafka::Kafka;
use crate::object_state::StateLimits;
use crate::offers::Offers;
use crate::ramp::Ramp;
use crate::resolved::{ResolveError, ResolvedHandler, ServiceView};
use crate::settings::Defaults;
use crate::traffic::{Release, Traffic};

type Deployments = BTreeMap<DeploymentId, Arc<Offers>>;

/// All registered deployments, services and subscriptions.
///
/// Invariant: the index is derived from `deployments`, `traffic` and `defaults`. Every change rebuilds it.
#[derive(Debug, Clone, Default)]
pub struct Schema {
    deployments: Deployments,
    kafka: Arc<Kafka>,
    traffic: Arc<Traffic>,
    defaults: Defaults,
    version: Option<u64>,
    shares_definitions: bool,
    /// The candidate of each service that has a ramp.
    candidates: BTreeMap<String, DeploymentId>,
    latest: BTreeMap<String, Arc<ServiceView>>,
    /// The name of the runners of each deployment with the scheme `connect`.
    runners: BTreeMap<DeploymentId, String>,
    /// The deployments of each service, in the order in which they are tried for a handler that the current one lacks.
    pub(crate) fallbacks: Arc<OnceLock<BTreeMap<String, Vec<DeploymentId>>>>,
}

/// Compares what is registered, and ignores how it is stored.
impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.deployments == other.deployments
            && self.kafka == other.kafka
            && self.traffic == other.traffic
            && self.defaults == other.defaults
    }
}

impl Schema {
    /// Creates a schema from deployments.
    pub fn new(deployments: impl IntoIterator<Item = Deployment>, defaults: Defaults) -> Self {
        Self::from_parts(deployments, Traffic::default(), defaults)
    }

    pub(crate) fn from_parts(
        deployments: impl IntoIterator<Item = Deployment>,
        traffic: Traffic,
        defaults: Defaults,
    ) -> Self {
        let deployments = deployments.into_iter().map(|deployment| (deployment.id, Offers::of(deployment)));
        let empty = Self { defaults, ..Self::default() };
        empty.indexed(deployments.collect(), traffic)
    }

    /// Returns this schema with exactly these deployments and this traffic.
    fn indexed(&self, deployments: Deployments, mut traffic: Traffic) -> Self {
        let exists = |(id, name): &(DeploymentId, String)| {
            deployments.get(id).is_some_and(|offers| offers.deployment.services.contains_key(name))
        };
        traffic.standby.retain(exists);
        let ramped = traffic.standby.iter().filter(|(id, _)| traffic.ramps.contains_key(id));
        let candidates: BTreeMap<_, _> = ramped.map(|(id, name)| (name.clone(), *id)).collect();
        traffic.ramps.retain(|id, _| candidates.values().any(|candidate| candidate == id));
        let mut latest: BTreeMap<String, Arc<ServiceView>> = BTreeMap::new();
        // The newest deployment comes first, so the later one of two equal revisions is used.
        for (id, offers) in deployments.iter().rev() {
            for (name, service) in &offers.deployment.services {
                let is_newest = latest.get(name).is_none_or(|known| known.revision < service.revision);
                if is_newest && !traffic.is_standby(*id, name) {
                    let view = offers.view(name, &self.defaults).expect("the deployment has the service");
                    latest.insert(name.clone(), Arc::clone(view));
                }
            }
        }
        let runners = deployments
            .iter()
            .filter_map(|(id, offers)| Some((*id, runners_at(&offers.deployment.uri)?.ok()?)))
            .collect();
        Self {
            deployments,
            kafka: Arc::clone(&self.kafka),
            traffic: Arc::new(traffic),
            defaults: self.defaults.clone(),
            version: None,
            shares_definitions: self.shares_definitions,
            candidates,
            latest,
            runners,
            fallbacks: Arc::default(),
        }
    }

    /// Returns this schema with other deployments and traffic. Every change of a current deployment goes through here.
    ///
    /// Services keep what operators have set. Private services stay private, except at `discovered`, whose code may
    /// have just changed their visibility. Ends the ramp of each service whose current revision changes, because its
    /// comparison no longer holds.
    fn changed(&self, mut deployments: Deployments, traffic: Traffic, discovered: Option<DeploymentId>) -> Self {
        self.copy_settings_to(&mut deployments);
        let next = self.indexed(deployments, traffic);
        let next = next.change_current(self, |_, old, new| new.inherit(old));
        let next = next.keep_private(self, discovered);
        let current =
            |schema: &Self, name: &str| schema.latest.get(name).map(|service| (service.deployment, service.revision));
        let mut traffic = next.traffic().clone();
        for (name, candidate) in &next.candidates {
            if current(self, name) != current(&next, name) {
                traffic.ramps.remove(candidate);
            }
        }
        if traffic == *next.traffic { next } else { self.indexed(next.deployments, traffic) }
    }

    /// Gives each revision the settings of its service for state and streams. All revisions get them, so that they
    /// outlast a time in which the service has only deployments on standby.
    fn copy_settings_to(&self, deployments: &mut Deployments) {
        let sources = self.sources_of_settings();
        for offers in deployments.values_mut() {
            let mut changed: Option<Deployment> = None;
            for (name, service) in &offers.deployment.services {
                let Some(source) = sources.get(name.as_str()) else { continue };
                let mut limits = if source.kind == service.kind { source.state_limits } else { StateLimits::default() };
                // Uses of state are recorded only while a current revision has an expiry. After an interruption, the
                // expiry would delete state that is in use.
                limits.expiry = limits.expiry.filter(|_| self.latest.contains_key(name));
                if service.streams == source.streams && service.state_limits == limits {
                    continue;
                }
                let mut service = service.clone();
                service.definition_mut().streams = source.streams;
                service.definition_mut().state_limits = limits;
                let deployment = changed.get_or_insert_with(|| offers.deployment.clone());
                deployment.services.insert(name.clone(), service);
            }
            if let Some(deployment) = changed {
                *offers = Offers::of(deployment);
            }
        }
    }

    /// The current revision of each service, or else its first one on standby.
    pub(crate) fn sources_of_settings(&self) -> BTreeMap<&str, &ServiceDefinition> {
        let current = self.services().map(|service| (service.deployment, &service.name));
        let on_standby = self.traffic.standby.iter().map(|(id, name)| (*id, name));
        let mut sources = BTreeMap::new();
        for (id, name) in current.chain(on_standby) {
            sources.entry(name.as_str()).or_insert_with(|| &*self.deployments[&id].deployment.services[name]);
        }
        sources
    }

    /// Makes the services private that were private in `before`, unless their current deployment is `except`.
    #[must_use]
    pub fn keep_private(self, before: &Self, except: Option<DeploymentId>) -> Self {
        self.change_current(before, |id, old, new| {
            if !old.public && new.public && Some(id) != except {
                new.definition_mut().public = false;
            }
        })
    }

    /// Calls `change` for each service with its current deployment, its revision in `before`, and its current revision.
    fn change_current(
        mut self,
        before: &Self,
        change: impl Fn(DeploymentId, &ServiceRevision, &mut ServiceRevision),
    ) -> Self {
        let mut is_changed = false;
        for (name, view) in &self.latest {
            let Some(old) = before.current_revision(name) else { continue };
            let offers = self.deployments.get_mut(&view.deployment).expect("the index has only known deployments");
            is_changed |= Offers::change(offers, name, |new| change(view.deployment, old, new));
        }
        if !is_changed {
            return self;
        }
        self.indexed(self.deployments.clone(), self.traffic().clone())
    }

    /// The version of the stored document that has this content. `None` after a change.
    pub const fn version(&self) -> Option<u64> {
        self.version
    }

    /// Records the version of the document from which this schema was read.
    #[must_use]
    pub fn with_version(self, version: u64) -> Self {
        Self { version: Some(version), ..self }
    }

    /// Whether the stored document has each distinct handler and service once, as [`Self::to_json`] writes it. The
    /// layout of the formats 1 to 4 can be a hundred times as large.
    pub const fn shares_definitions(&self) -> bool {
        self.shares_definitions
    }

    /// Records that this schema was read from a document with shared definitions.
    #[must_use]
    pub(crate) fn with_shared_definitions(self) -> Self {
        Self { shares_definitions: true, ..self }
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
        let mut next = Self { version: None, ..self.clone() };
        change(Arc::make_mut(&mut next.kafka));
        next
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

    /// The handlers that the runners of each name must have, as `service/handler`. Each release can have its own name,
    /// so consecutive deployments with the same handlers share one set.
    pub fn handlers_of_runners(&self) -> BTreeMap<String, Arc<BTreeSet<String>>> {
        let mut all = BTreeMap::<String, Arc<BTreeSet<String>>>::new();
        let mut previous: Option<&Deployment> = None;
        let mut handlers = Arc::<BTreeSet<String>>::default();
        for (id, name) in &self.runners {
            let deployment = &self.deployments[id].deployment;
            if previous.is_none_or(|previous| previous.handler_names().ne(deployment.handler_names())) {
                let names = deployment.handler_names().map(|(service, handler)| format!("{service}/{handler}"));
                handlers = Arc::new(names.collect());
            }
            previous = Some(deployment);
            all.entry(name.clone())
                .and_modify(|known| Arc::make_mut(known).extend(handlers.iter().cloned()))
                .or_insert_with(|| Arc::clone(&handlers));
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
        self.service_at(deployment, service)
            .ok_or_else(|| ResolveError::ServiceNotFound(service.to_owned()))?
            .handler(handler)
    }

    /// The code version that is registered for a service at a deployment.
    pub fn code_version_at(&self, deployment: DeploymentId, service: &str) -> Option<CodeVersion> {
        self.service_at(deployment, service)?.code_version
    }

    /// Whether a handler replays its journal at a deployment. Without a deployment that has the handler, its current
    /// revision decides.
    pub fn can_replay(&self, at: Option<DeploymentId>, service: &str, handler: &str) -> bool {
        let found = at.and_then(|at| self.offer(at, service, handler));
        found.or_else(|| self.resolve_retained(service, handler).ok()).is_none_or(|handler| handler.settings.can_replay)
    }

    /// Like [`Self::resolve_at`], without allocating an error.
    pub(crate) fn offer(&self, deployment: DeploymentId, service: &str, handler: &str) -> Option<&ResolvedHandler> {
        self.service_at(deployment, service)?.find_handler(handler)
    }

    /// Returns a service as offered by `deployment`. The result stays in memory as long as the schema.
    pub(crate) fn service_at(&self, deployment: DeploymentId, service: &str) -> Option<&ServiceView> {
        self.deployments.get(&deployment)?.view(service, &self.defaults).map(Arc::as_ref)
    }

    /// Returns the latest revision of a service.
    pub fn service(&self, service: &str) -> Result<&ServiceView, ResolveError> {
        self.latest.get(service).map(Arc::as_ref).ok_or_else(|| ResolveError::ServiceNotFound(service.to_owned()))
    }

    /// The latest revision of every service, by name.
    pub fn services(&self) -> impl Iterator<Item = &ServiceView> {
        self.latest.values().map(Arc::as_ref)
    }

    /// The services that one deployment offers, by name. They stay in memory, so use [`ServiceView::new`] for
    /// deployments that run nothing.
    pub fn services_of(&self, deployment: DeploymentId) -> impl Iterator<Item = &ServiceView> {
        let names = self.deployment(deployment).into_iter().flat_map(|deployment| deployment.services.keys());
        names.filter_map(move |name| self.service_at(deployment, name))
    }

    /// Returns a deployment.
    pub fn deployment(&self, id: DeploymentId) -> Option<&Deployment> {
        self.deployments.get(&id).map(|offers| &offers.deployment)
    }

    /// The deployment that offers the latest revision of a service.
    pub fn latest_deployment_of(&self, service: &str) -> Option<&Deployment> {
        let view = self.latest.get(service)?;
        self.deployment(view.deployment)
    }

    /// The revision of a service that its current deployment offers.
    pub(crate) fn current_revision(&self, service: &str) -> Option<&ServiceRevision> {
        self.latest_deployment_of(service)?.services.get(service)
    }

    /// All deployments, ordered by id.
    pub fn deployments(&self) -> impl DoubleEndedIterator<Item = &Deployment> {
        self.deployments.values().map(|offers| &offers.deployment)
    }

    /// Returns this schema with `change` applied to each revision of a service. It must change only settings.
    #[must_use]
    pub(crate) fn with_settings(&self, service: &str, change: impl Fn(DeploymentId, &mut ServiceRevision)) -> Self {
        let mut deployments = self.deployments.clone();
        for (id, offers) in &mut deployments {
            Offers::change(offers, service, |revision| change(*id, revision));
        }
        self.indexed(deployments, self.traffic().clone())
    }

    /// Returns this schema with a deployment added or replaced, and with `traffic` instead of its own.
    #[must_use]
    pub(crate) fn with_traffic(&self, deployment: Deployment, traffic: Traffic) -> Self {
        self.changed(self.deployments_with(deployment), traffic, None)
    }

    /// Like [`Self::with_traffic`], but the code of the deployment can make a private service public.
    #[must_use]
    pub(crate) fn with_discovered(&self, deployment: Deployment, traffic: Traffic) -> Self {
        let id = deployment.id;
        self.changed(self.deployments_with(deployment), traffic, Some(id))
    }

    fn deployments_with(&self, deployment: Deployment) -> Deployments {
        let mut deployments = self.deployments.clone();
        deployments.insert(deployment.id, Offers::of(deployment));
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
