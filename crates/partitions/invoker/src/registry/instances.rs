//! Instances of services, to which deployments with the scheme `registry` refer.

use std::net::SocketAddr;

use futures::stream::BoxStream;
use http::Uri;

/// Where an instance of a service listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// The id of the instance within its service.
    pub id: String,
    /// The IP address and port of the instance.
    pub address: SocketAddr,
    /// How far the instance is from this node. The instances with the lowest distance get all attempts while they are
    /// healthy.
    pub distance: u8,
}

/// Knows the live instances of services.
pub trait InstanceSource: Send + Sync + 'static {
    /// Returns a stream that yields all instances of a service, once at the start and again after each change. The
    /// stream never ends.
    fn follow(&self, service: &str) -> BoxStream<'static, Vec<Instance>>;
}

/// The address of a deployment whose instances are registered, such as `registry://payments/path`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RegistryUri {
    pub(crate) service: String,
    /// The path at each instance. It is empty or has a leading slash.
    path: String,
}

impl RegistryUri {
    /// Parses an address. `None` if it has another scheme.
    pub(crate) fn parse(uri: &str) -> Option<Self> {
        if !uri.starts_with("registry:") {
            return None;
        }
        let uri: Uri = uri.parse().ok()?;
        let path = uri.path_and_query().map_or("", |path| path.as_str());
        Some(Self { service: uri.host()?.to_owned(), path: path.trim_end_matches('/').to_owned() })
    }

    /// The address of the deployment at one instance.
    pub(crate) fn at(&self, instance: &Instance) -> String {
        format!("http://{}{}/", instance.address, self.path)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_has_the_same_path_at_all_instances() {
        let at = |uri: &str, address: &str| {
            let instance = Instance { id: "a".to_owned(), address: address.parse().unwrap(), distance: 0 };
            RegistryUri::parse(uri).map(|uri| (uri.service.clone(), uri.at(&instance)))
        };
        let found = |service: &str, uri: &str| Some((service.to_owned(), uri.to_owned()));
        assert_eq!(at("registry://payments/", "10.0.0.7:80"), found("payments", "http://10.0.0.7:80/"));
        assert_eq!(at("registry://Pay.ments/v1", "[::1]:80"), found("Pay.ments", "http://[::1]:80/v1/"));
        assert_eq!(at("http://payments/", "[::1]:80"), None);
    }
}
