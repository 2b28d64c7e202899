//! Registration and discovery of the instances of services. See `docs/reference/registry.md`.
//!
//! [`route`] parses a path. [`Registry::serve`] handles a request.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Action, Handler, Sender, Target};
use abide_partition_client::PartitionClient;
use abide_partition_client::instance_directory::InstanceDirectory;
use abide_partition_client::instances::{Instance, Pair};
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::error::{Attempted, IngressError};
use crate::instance_bodies::InstanceBody;
use crate::query::decode_segment;
use crate::response::{self, Response};
use crate::subscribe;

/// The longest id of a service or an instance.
const ID_MAX: usize = 255;
/// The most bytes of the metadata of an instance. Each client that discovers the service receives them.
const METADATA_MAX: usize = 4096;

/// What a path refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// New instances.
    Instances,
    Instance {
        service: String,
        instance: String,
    },
    Discovery {
        service: String,
    },
    /// A WebSocket.
    Subscription {
        service: String,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registration {
    #[serde(alias = "service_id")]
    service_id: String,
    #[serde(alias = "instance_id")]
    instance_id: String,
    ip: IpAddr,
    port: NonZeroU16,
    #[serde(default)]
    region: Option<String>,
    #[serde(default)]
    zone: Option<String>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LeaseBody<'a> {
    service_id: &'a str,
    instance_id: &'a str,
    /// The instance has to send a heartbeat within this time.
    lease_seconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceBody<'a> {
    service_id: &'a str,
    instances: Vec<InstanceBody<'a>>,
}

impl Route {
    /// What a request to this path does. Instances receive invocations, so that registering one is a deployment.
    const fn action(&self) -> Action {
        match self {
            Self::Instances | Self::Instance { .. } => Action::Deploy,
            Self::Discovery { .. } | Self::Subscription { .. } => Action::Call,
        }
    }
}

/// What a request does that its sender must be allowed to do with at least one service.
pub(crate) fn action(path: &str) -> Action {
    match route(path) {
        Some(Ok(route)) => route.action(),
        Some(Err(_)) | None => Action::Call,
    }
}

/// Parses a path. `None` if it does not belong to the registry. No handler can have such a path.
pub(crate) fn route(path: &str) -> Option<Result<Route, IngressError>> {
    let rest = path.trim_matches('/').strip_prefix("api/v1/")?;
    let mut segments = rest.split('/');
    let kind = (segments.next()?, segments.next()?);
    let mut id = || {
        let id = decode_segment(segments.next()?);
        Some(id.map(|id| id.trim().to_owned()).map_err(IngressError::BadKey))
    };
    let ids = match kind {
        ("registry", "instances") | ("discovery", "instances" | "subscribe") => (id(), id(), id()),
        _ => return None,
    };
    Some(match (kind.0, ids) {
        ("registry", (None, ..)) => Ok(Route::Instances),
        ("registry", (Some(service), Some(instance), None)) => {
            service.and_then(|service| instance.map(|instance| Route::Instance { service, instance }))
        }
        ("discovery", (Some(service), None, _)) if kind.1 == "subscribe" => {
            service.map(|service| Route::Subscription { service })
        }
        ("discovery", (Some(service), None, _)) => service.map(|service| Route::Discovery { service }),
        _ => Err(IngressError::NotFound),
    })
}

/// Answers the requests.
pub(crate) struct Registry<'a> {
    pub(crate) partitions: &'a PartitionClient,
    pub(crate) instances: &'a InstanceDirectory,
    pub(crate) access: &'a Arc<AccessControl>,
    pub(crate) sender: &'a Sender,
    /// The lease of new instances. `None` while the cluster supports only the usual one.
    pub(crate) lease: Option<Duration>,
}

impl Registry<'_> {
    /// Accepts a WebSocket that follows the instances of a service.
    pub(crate) fn subscribe(&self, request: &Parts, service: String) -> Result<Response, IngressError> {
        self.allow(Action::Call, &service)?;
        let subscription = self.instances.subscribe(&service);
        let access = Arc::clone(self.access);
        let sender = self.sender.clone();
        let is_allowed = move || access.would_allow(&sender, Action::Call, &Target::Anything);
        subscribe::accept(request, service, subscription, Box::new(is_allowed))
    }

    /// Handles a request.
    pub(crate) async fn serve(&self, method: &Method, route: Route, body: &Bytes) -> Result<Response, IngressError> {
        let action = route.action();
        if let Route::Instance { service, .. } | Route::Discovery { service } = &route {
            self.allow(action, service)?;
        }
        match (route, method) {
            (Route::Instances, &Method::POST) => self.register(body).await,
            (Route::Instance { service, instance }, &Method::PUT) => {
                let renewed = self.partitions.renew_instance(&service, &instance);
                let term = renewed.await.map_err(failed)?.ok_or(IngressError::UnknownInstance)?;
                Ok(lease(StatusCode::OK, &service, &instance, term))
            }
            (Route::Instance { service, instance }, &Method::DELETE) => {
                let removed = self.partitions.remove_instance(&service, &instance);
                if removed.await.map_err(failed)? {
                    Ok(self.changed(response::no_content()))
                } else {
                    Err(IngressError::UnknownInstance)
                }
            }
            (Route::Discovery { service }, &Method::GET) => self.discover(&service).await,
            _ => Err(IngressError::MethodNotAllowed),
        }
    }

    fn allow(&self, action: Action, service: &str) -> Result<(), IngressError> {
        let target = Target::Handler(Handler { service, handler: None, scope: None });
        let allowed = self.access.allow(self.sender, action, &target);
        allowed.map_err(IngressError::Denied)
    }

    async fn register(&self, body: &Bytes) -> Result<Response, IngressError> {
        let parsed = serde_json::from_slice(&abide_input::text::in_utf8(body));
        let mut wanted: Registration = parsed.map_err(IngressError::BadJson)?;
        for id in [&mut wanted.service_id, &mut wanted.instance_id] {
            *id = id.trim().to_owned();
        }
        check(&wanted).map_err(IngressError::BadInstance)?;
        self.allow(Action::Deploy, &wanted.service_id)?;
        let metadata = wanted.metadata.into_iter();
        let instance = Instance {
            id: wanted.instance_id.clone(),
            ip: wanted.ip.to_string(),
            port: wanted.port.get().into(),
            region: wanted.region.unwrap_or_default(),
            zone: wanted.zone.unwrap_or_default(),
            metadata: metadata.map(|(key, value)| Pair { key, value }).collect(),
            lease_seconds: self.lease.map(|lease| lease.as_secs()),
            ..Default::default()
        };
        let term = instance.lease();
        let registered = self.partitions.register_instance(&wanted.service_id, instance);
        registered.await.map_err(failed)?;
        Ok(self.changed(lease(StatusCode::CREATED, &wanted.service_id, &wanted.instance_id, term)))
    }

    /// Records a change for operators.
    fn changed(&self, response: Response) -> Response {
        self.access.record_change(self.sender, response.status());
        response
    }

    async fn discover(&self, service: &str) -> Result<Response, IngressError> {
        let found = self.partitions.instances(service).await;
        let found = found.map_err(|error| IngressError::NoInstances(error.to_string()))?;
        let body = ServiceBody { service_id: service, instances: found.iter().map(InstanceBody::from).collect() };
        Ok(response::json(StatusCode::OK, &body))
    }
}

fn check(wanted: &Registration) -> Result<(), &'static str> {
    for id in [&wanted.service_id, &wanted.instance_id] {
        if id.is_empty() || id.len() > ID_MAX {
            return Err("an id must have 1 to 255 bytes");
        }
    }
    let labels = [&wanted.region, &wanted.zone];
    let labels = labels.into_iter().flatten().map(String::len);
    let metadata = wanted.metadata.iter();
    let metadata = metadata.map(|(name, value)| name.len() + value.len());
    if labels.chain(metadata).sum::<usize>() > METADATA_MAX {
        return Err("region, zone and metadata can have 4096 bytes together");
    }
    Ok(())
}

fn failed(cause: abide_partition_client::api::RouteError) -> IngressError {
    // Each of these requests can be repeated.
    let attempted = Attempted::Read;
    IngressError::Routing { attempted, cause }
}

fn lease(status: StatusCode, service_id: &str, instance_id: &str, term: Duration) -> Response {
    response::json(status, &LeaseBody { service_id, instance_id, lease_seconds: term.as_secs() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn paths_name_services_and_instances() {
        let parse = |path| route(path).map(|route| route.map_err(|error| error.to_string()));
        assert_eq!(parse("/api/v1/registry/instances"), Some(Ok(Route::Instances)));
        assert_eq!(
            parse("/api/v1/registry/instances/pay%2Fments/a"),
            Some(Ok(Route::Instance { service: "pay/ments".to_owned(), instance: "a".to_owned() }))
        );
        assert_eq!(
            parse("/api/v1/discovery/instances/payments"),
            Some(Ok(Route::Discovery { service: "payments".to_owned() }))
        );
        for unknown in
            ["/api/v1/registry/instances/a", "/api/v1/registry/instances/a/b/c", "/api/v1/discovery/instances"]
        {
            assert_eq!(parse(unknown), Some(Err("not found".to_owned())));
        }
        assert_eq!(
            parse("/api/v1/discovery/subscribe/payments"),
            Some(Ok(Route::Subscription { service: "payments".to_owned() }))
        );
        assert_eq!(parse("/api/v1/cluster/stats"), None);
        assert_eq!(parse("/api/v1/add"), None);
    }
}
