//! Asks the API server of Kubernetes about the StatefulSet of this pod.

use std::path::Path;
use std::time::Duration;

use abide_config::Config;
use abide_types::error_chain;
use reqwest::{Certificate, Client, StatusCode};
use serde::Deserialize;

/// The credentials of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(3);

/// The set to which this node belongs.
#[derive(Debug, Clone)]
pub(crate) struct StatefulSet {
    name: String,
}

/// Why the size of the set is unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    /// Asking again does not help.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Unavailable(String),
}

impl StatefulSet {
    /// `None` if the node does not follow one.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        let name = config.kubernetes.stateful_set.clone()?;
        Some(Self { name })
    }

    /// The ordinal of the pod whose name is in the name of a node.
    pub(super) fn ordinal_of(&self, node: &str) -> Option<u32> {
        let prefix = format!("{}-", self.name);
        let starts = node
            .rmatch_indices(&prefix)
            .map(|(at, found)| at + found.len());
        let digits = starts.filter_map(|at| node[at..].split(|c: char| !c.is_ascii_digit()).next());
        digits.filter_map(|digits| digits.parse().ok()).next()
    }

    /// The number of pods that should run. It is 0 if the set is deleted.
    pub(super) async fn replicas(&self) -> Result<u32, ApiError> {
        #[derive(Deserialize)]
        struct Set {
            metadata: Metadata,
            spec: Spec,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Metadata {
            deletion_timestamp: Option<String>,
        }
        #[derive(Deserialize)]
        struct Spec {
            replicas: u32,
        }
        let unavailable = |error: reqwest::Error| ApiError::Unavailable(error_chain(&error));
        let request = self
            .request()
            .map_err(|error| ApiError::Denied(error_chain(&*error)))?;
        let response = request.send().await.map_err(unavailable)?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(0),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(ApiError::Denied(
                format!("the API server answered {status}"),
            )),
            _ => {
                let response = response.error_for_status().map_err(unavailable)?;
                let set: Set = response.json().await.map_err(unavailable)?;
                Ok(set
                    .metadata
                    .deletion_timestamp
                    .map_or(set.spec.replicas, |_| 0))
            }
        }
    }

    /// Reads the credentials each time, because Kubernetes replaces them.
    fn request(&self) -> Result<reqwest::RequestBuilder, Box<dyn std::error::Error>> {
        let read = |name: &str| {
            let path = Path::new(ACCOUNT).join(name);
            std::fs::read_to_string(&path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        let variable = |name: &str| std::env::var(name).map_err(|_| format!("{name} is not set"));
        let (host, port) = (
            variable("KUBERNETES_SERVICE_HOST")?,
            variable("KUBERNETES_SERVICE_PORT")?,
        );
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host
        };
        let path = format!(
            "namespaces/{}/statefulsets/{}",
            read("namespace")?.trim(),
            self.name
        );
        let authorities = Certificate::from_pem_bundle(read("ca.crt")?.as_bytes())?;
        let client = Client::builder()
            .tls_certs_only(authorities)
            .no_proxy()
            .timeout(TIMEOUT);
        let request = client
            .build()?
            .get(format!("https://{host}:{port}/apis/apps/v1/{path}"));
        Ok(request.bearer_auth(read("token")?.trim()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_node_contains_its_ordinal() {
        let set = StatefulSet {
            name: "abide".to_owned(),
        };
        let nodes = [
            "abide-0",
            "eu-abide-12",
            "abide-3.abide-cluster",
            "abide-old-1",
            "laptop",
        ];
        assert_eq!(
            nodes.map(|node| set.ordinal_of(node)),
            [Some(0), Some(12), Some(3), None, None]
        );
    }
}
