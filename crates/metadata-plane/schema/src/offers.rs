//! Resolves the services of a deployment when they are first used.
//!
//! Most old deployments never run an invocation again, and resolving 2,000 releases of 120 handlers would take hundreds
//! of megabytes. Start at [`Offers::view`].

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use crate::deployment::{Deployment, ServiceRevision};
use crate::resolved::ServiceView;
use crate::settings::Defaults;

/// A deployment, with the services that have been resolved so far.
#[derive(Debug)]
pub(crate) struct Offers {
    pub(crate) deployment: Deployment,
    views: OnceLock<BTreeMap<String, OnceLock<Arc<ServiceView>>>>,
}

impl Offers {
    pub(crate) fn of(deployment: Deployment) -> Arc<Self> {
        Arc::new(Self { deployment, views: OnceLock::new() })
    }

    /// Changes a service, if the deployment has it. Returns whether the result differs.
    pub(crate) fn change(offers: &mut Arc<Self>, service: &str, change: impl FnOnce(&mut ServiceRevision)) -> bool {
        let Some(former) = offers.deployment.services.get(service) else { return false };
        let mut revision = former.clone();
        change(&mut revision);
        if revision == *former {
            return false;
        }
        let mut deployment = offers.deployment.clone();
        deployment.services.insert(service.to_owned(), revision);
        *offers = Self::of(deployment);
        true
    }

    /// Resolves a service, if the deployment has it. Each call must pass the same `defaults`.
    pub(crate) fn view(&self, service: &str, defaults: &Defaults) -> Option<&Arc<ServiceView>> {
        let services = &self.deployment.services;
        let views = self.views.get_or_init(|| services.keys().map(|name| (name.clone(), OnceLock::new())).collect());
        let resolve = || Arc::new(ServiceView::new(&self.deployment, &services[service], defaults));
        Some(views.get(service)?.get_or_init(resolve))
    }
}

impl PartialEq for Offers {
    fn eq(&self, other: &Self) -> bool {
        // A changed schema shares its unchanged deployments with the previous one.
        std::ptr::eq(self, other) || self.deployment == other.deployment
    }
}
