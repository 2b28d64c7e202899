//! Chooses the deployment for work that the cluster has accepted. Start at [`Schema::deployment_for`].
//!
//! Clients can call only the handlers of current deployments. A release can drop a handler that invocations, schedules
//! or subscriptions still need. That work runs on a deployment that still has the handler.
//!
//! A standby that was never released has code that no operator has approved. It runs only the invocations that were
//! moved there, and their calls: see [`Caller`].

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{DeploymentId, HandlerKind, InvocationId, InvocationTarget, ServiceKind};

use crate::resolved::{ResolveError, ResolvedHandler};
use crate::schema::Schema;
use crate::traffic::ReleaseKind;

/// Where an invocation comes from, as far as that decides whether it can run on a standby that was never released.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Caller {
    /// A client, a schedule, a subscription, or a handler at a released deployment.
    #[default]
    Released,
    /// A handler at this standby.
    Standby(DeploymentId),
}

/// How suitable a deployment is for a handler that the current one lacks, the least suitable first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Preference {
    NeverReleased,
    RolledBack,
    Previous,
    Candidate,
}

impl Schema {
    /// Chooses the deployment for an invocation that is not pinned. That is the current deployment of its service, or
    /// the candidate if a ramp includes the invocation.
    ///
    /// If the current deployment lacks the handler or has changed its kind, the most suitable other deployment with the
    /// handler is chosen. If there is none, the result is still the current deployment, or `None` for an unknown
    /// service.
    pub fn deployment_for(&self, id: &InvocationId, target: &InvocationTarget, caller: Caller) -> Option<DeploymentId> {
        let InvocationTarget { service, handler, .. } = target;
        // The offered handler must have the kind that the invocation was accepted with, or be shared. Only a shared
        // handler can run without the lock of its key, or outside of a workflow's run.
        let fits = |service_kind: ServiceKind, handler_kind: HandlerKind| {
            service_kind == target.service_kind && [target.handler_kind, HandlerKind::Shared].contains(&handler_kind)
        };
        let current = self.resolve(service, handler).ok();
        let Some(current) = current.filter(|current| fits(current.service_kind, current.handler_kind)) else {
            let other = self.best_offer(service, handler, |other, service_kind, handler_kind| {
                let is_allowed = caller == Caller::Standby(other) || !self.is_unreleased(other, service);
                is_allowed && fits(service_kind, handler_kind)
            });
            return other.map(|other| other.deployment).or_else(|| Some(self.service(service).ok()?.deployment));
        };
        let candidate = self
            .candidate_of(service)
            .filter(|(candidate, ramp)| ramp.includes(ramp.step, *candidate, id, target.key.as_deref()));
        Some(candidate.map_or(current.deployment, |(candidate, _)| candidate))
    }

    /// Like [`Self::resolve`], but also finds a handler that only a candidate or a formerly released deployment has.
    pub fn resolve_retained(&self, service: &str, handler: &str) -> Result<&ResolvedHandler, ResolveError> {
        self.resolve(service, handler).or_else(|error| {
            let was_released = |id, _, _| !self.is_unreleased(id, service);
            self.best_offer(service, handler, was_released).ok_or(error)
        })
    }

    /// Like [`Self::resolve_retained`], for a call that a handler at the deployment `caller` makes. A handler can
    /// always call the handlers of its own deployment, even if that deployment is on standby.
    pub fn resolve_call(
        &self,
        caller: DeploymentId,
        service: &str,
        handler: &str,
    ) -> Result<&ResolvedHandler, ResolveError> {
        let own = || self.offer(caller, service, handler);
        match self.resolve_retained(service, handler) {
            Ok(found) if found.deployment == caller => Ok(found),
            Ok(found) => Ok(own().filter(|own| own.service_kind != found.service_kind).unwrap_or(found)),
            Err(error) => own().ok_or(error),
        }
    }

    /// Whether a service of a deployment is on standby, and has had no traffic since its code was registered.
    pub fn is_unreleased(&self, deployment: DeploymentId, service: &str) -> bool {
        // Each call of a handler asks this, and most clusters have no standby.
        !self.traffic().standby.is_empty() && self.preference(deployment, service) == Preference::NeverReleased
    }

    /// The pairs of a deployment and a service from which the traffic has returned to an earlier deployment.
    /// Invocations that have begun there still run its code. A deployment that was rolled back and then deleted is
    /// included.
    pub fn withdrawn(&self) -> BTreeSet<(DeploymentId, String)> {
        let mut found = BTreeSet::new();
        for deployment in self.deployments().filter(|deployment| self.ramp(deployment.id).is_none()) {
            let id = deployment.id;
            let is_withdrawn = |name: &&String| match self.preference(id, name) {
                Preference::RolledBack => true,
                // An operator has promoted an earlier deployment.
                Preference::Previous => {
                    self.latest_deployment_of(name).is_some_and(|current| current.created_at < deployment.created_at)
                }
                Preference::NeverReleased | Preference::Candidate => false,
            };
            let services = deployment.services.keys().filter(is_withdrawn);
            found.extend(services.map(|name| (id, name.clone())));
        }
        for release in self.releases() {
            let id = release.deployment;
            if release.kind == ReleaseKind::RolledBack && self.deployment(id).is_none() {
                found.extend(release.services.iter().map(|name| (id, name.clone())));
            }
        }
        found
    }

    /// Resolves a handler at the most suitable deployment for which `is_wanted` holds.
    fn best_offer(
        &self,
        service: &str,
        handler: &str,
        is_wanted: impl Fn(DeploymentId, ServiceKind, HandlerKind) -> bool,
    ) -> Option<&ResolvedHandler> {
        let fallbacks = self.fallbacks.get_or_init(|| self.rank_deployments());
        let best = fallbacks.get(service)?.iter().find_map(|id| {
            let offered = self.deployment(*id)?.services.get(service)?;
            is_wanted(*id, offered.kind, offered.handlers.get(handler)?.kind).then_some(*id)
        })?;
        self.offer(best, service, handler)
    }

    /// The supported deployments of each service, the most suitable first.
    fn rank_deployments(&self) -> BTreeMap<String, Vec<DeploymentId>> {
        let mut ranks = BTreeMap::<&String, Vec<_>>::new();
        for deployment in self.deployments().filter(|deployment| deployment.is_supported()) {
            for (name, service) in &deployment.services {
                let rank = (self.preference(deployment.id, name), service.revision, deployment.id);
                ranks.entry(name).or_default().push(rank);
            }
        }
        let ranked = ranks.into_iter().map(|(name, mut ranks)| {
            ranks.sort_unstable();
            (name.clone(), ranks.iter().rev().map(|(_, _, id)| *id).collect())
        });
        ranked.collect()
    }

    fn preference(&self, deployment: DeploymentId, service: &str) -> Preference {
        if !self.is_standby(deployment, service) {
            Preference::Previous
        } else if self.ramp(deployment).is_some() {
            Preference::Candidate
        } else if self.has_release(deployment) {
            Preference::RolledBack
        } else {
            Preference::NeverReleased
        }
    }

    /// Whether the history has a release of a deployment's present code. A forced registration keeps the ID, so the
    /// releases before it were those of other code.
    fn has_release(&self, id: DeploymentId) -> bool {
        let Some(deployment) = self.deployment(id) else { return false };
        self.releases().iter().any(|release| release.deployment == id && release.at >= deployment.created_at)
    }
}
