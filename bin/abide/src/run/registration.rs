//! Keeps an instance registered. Start at [`keep_registered`].

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use abide_admin_types::deployments::ListDeploymentsResponse;
use abide_terminal::note;
use reqwest::{Method, Response};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::server::{Server, decode, route};

/// The heartbeats in the time of a lease, so that two can be lost.
const HEARTBEATS: u32 = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after an error.
const RETRY: Duration = Duration::from_secs(1);
const INSTANCES: [&str; 4] = ["api", "v1", "registry", "instances"];

/// Where a service can be found.
pub(super) struct Registration {
    pub(super) service: String,
    pub(super) instance: String,
    pub(super) ip: IpAddr,
    pub(super) port: u16,
    pub(super) region: Option<String>,
    pub(super) zone: Option<String>,
}

/// The answer to a registration and to a heartbeat.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Lease {
    lease_seconds: u64,
}

/// Registers an instance and sends heartbeats. Reports each new problem once.
pub(super) async fn keep_registered(server: &Server, registration: &Registration) -> Infallible {
    let mut is_registered = false;
    let mut is_advised = false;
    let mut reported = String::new();
    loop {
        let result = if is_registered { registration.renew(server).await } else { registration.register(server).await };
        let pause = match result {
            Ok(Lease { lease_seconds }) => {
                if !is_registered || !reported.is_empty() {
                    let Registration { service, .. } = registration;
                    let address = SocketAddr::new(registration.ip, registration.port);
                    note!("registered {service} at {address}");
                }
                if !is_registered && !std::mem::replace(&mut is_advised, true) {
                    advise(server, &registration.service).await;
                }
                is_registered = true;
                reported.clear();
                Duration::from_secs(lease_seconds) / HEARTBEATS
            }
            // The lease has ended, for example because this machine was suspended.
            Err(failure) if is_registered && failure.has_status(404) => {
                is_registered = false;
                continue;
            }
            Err(failure) => {
                let problem = failure.to_string();
                if problem != reported {
                    note!("cannot register the service: {problem}");
                    reported = problem;
                }
                RETRY
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Says how the service receives invocations, unless a deployment runs on its instances.
async fn advise(server: &Server, service: &str) {
    let uri = format!("registry://{service}");
    let listed = timeout(REQUEST_TIMEOUT, server.get::<ListDeploymentsResponse>("/deployments"));
    // Without access to the admin API, the user cannot register deployments.
    let Ok(Ok(listed)) = listed.await else {
        return;
    };
    let is_deployed = listed.deployments.iter().any(|deployment| {
        let path = deployment.fields.uri.as_deref().unwrap_or_default();
        let path = path.strip_prefix(&uri);
        path.is_some_and(|path| path.is_empty() || path.starts_with('/'))
    });
    if !is_deployed {
        note!("run `abide services register {uri}` once, so that it receives invocations");
    }
}

impl Registration {
    async fn register(&self, server: &Server) -> Result<Lease, Failure> {
        let body = json!({
            "serviceId": self.service,
            "instanceId": self.instance,
            "ip": self.ip,
            "port": self.port,
            "region": self.region,
            "zone": self.zone,
        });
        let path = route(&INSTANCES);
        let request = server.request(&path).json(&body).timeout(REQUEST_TIMEOUT);
        decode(server.call(request).await?).await
    }

    async fn renew(&self, server: &Server) -> Result<Lease, Failure> {
        decode(self.send(server, Method::PUT).await?).await
    }

    /// Removes the instance. Its lease would end soon anyway.
    pub(super) async fn remove(&self, server: &Server) {
        match self.send(server, Method::DELETE).await {
            Ok(_) => note!("deregistered {}", self.service),
            Err(failure) if failure.has_status(404) => {}
            Err(failure) => note!("cannot deregister the service: {failure}"),
        }
    }

    async fn send(&self, server: &Server, method: Method) -> Result<Response, Failure> {
        let [api, version, registry, instances] = INSTANCES;
        let service = self.service.as_str();
        let instance = self.instance.as_str();
        let path = route(&[api, version, registry, instances, service, instance]);
        let request = server.ingress_request(method, &path).timeout(REQUEST_TIMEOUT);
        server.call(request).await
    }
}
