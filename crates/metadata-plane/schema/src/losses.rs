//! Finds the handlers and code versions that a change of deployments takes away. Start at [`losses`].
//!
//! During a rolling update, an old process can answer a discovery. That looks the same as an intended rollback, so the
//! change is accepted, and the operator gets a warning.

use std::collections::BTreeSet;
use std::fmt;

use abide_types::{CodeVersion, DeploymentId};

use crate::deployment::{Deployment, ServiceDefinition};
use crate::schema::Schema;

/// A part of a service that was registered before a change, and is missing after it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// New invocations get a lower code version, or none.
    Version {
        /// The service.
        service: String,
        /// Its version before the change.
        from: CodeVersion,
        /// Its version after the change.
        to: Option<CodeVersion>,
    },
    /// The deployment no longer has this service.
    Service(String),
    /// The service remains without these handlers, each written as `service/handler`.
    Handlers(Vec<String>),
}

/// The losses of the services that the deployment `changed` has or had.
///
/// Clients lose the handlers that the current revision drops. Invocations that are pinned to the deployment lose those
/// that the deployment itself drops, even if it is not current.
pub fn losses(before: &Schema, after: &Schema, changed: DeploymentId) -> BTreeSet<Loss> {
    let old = before.deployment(changed);
    let new = after.deployment(changed);
    let names = old.into_iter().chain(new).flat_map(|deployment| deployment.services.keys());
    let mut found = BTreeSet::new();
    for name in names.collect::<BTreeSet<_>>() {
        let old_current = service_of(before.latest_deployment_of(name), name);
        let new_current = service_of(after.latest_deployment_of(name), name);
        found.extend(compare(old_current, new_current));
        found.extend(compare(service_of(old, name), service_of(new, name)));
    }
    found
}

fn service_of<'a>(deployment: Option<&'a Deployment>, name: &str) -> Option<&'a ServiceDefinition> {
    deployment?.services.get(name).map(|revision| &**revision)
}

fn compare(old: Option<&ServiceDefinition>, new: Option<&ServiceDefinition>) -> Vec<Loss> {
    let Some(old) = old else { return Vec::new() };
    let service = &old.name;
    let Some(new) = new else { return vec![Loss::Service(service.clone())] };
    let mut found = Vec::new();
    let to = new.code_version();
    if let Some(from) = old.code_version().filter(|from| to < Some(*from)) {
        found.push(Loss::Version { service: service.clone(), from, to });
    }
    let dropped = old.handlers.keys().filter(|handler| !new.handlers.contains_key(*handler));
    let dropped: Vec<_> = dropped.map(|handler| format!("{service}/{handler}")).collect();
    if !dropped.is_empty() {
        found.push(Loss::Handlers(dropped));
    }
    found
}

/// Continues a sentence that begins with "this change".
impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version { service, from, to: Some(to) } => {
                write!(formatter, "lowers the code version of {service} from {from} to {to}")
            }
            Self::Version { service, from, to: None } => {
                write!(formatter, "removes the code version {from} of {service}")
            }
            Self::Service(service) => write!(formatter, "drops the service {service}"),
            Self::Handlers(handlers) => {
                let noun = if handlers.len() == 1 { "handler" } else { "handlers" };
                write!(formatter, "drops the {noun} {}", handlers.join(", "))
            }
        }
    }
}
