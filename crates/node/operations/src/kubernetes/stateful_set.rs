//! Asks the API server of Kubernetes about the StatefulSet of this pod.

use std::ops::Range;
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
pub struct StatefulSet {
    name: String,
    /// What precedes and follows the ordinal in the name of this node.
    affixes: Option<(String, String)>,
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
    pub fn of(config: &Config) -> Option<Self> {
        let name = config.kubernetes.stateful_set.clone()?;
        let pod = std::env::var("POD_NAME").ok();
        Some(Self::new(name, &config.node_name, pod.as_deref()))
    }

    /// The name of the `pod` decides if other parts of the name of the `node` look like one.
    fn new(name: String, node: &str, pod: Option<&str>) -> Self {
        let affixes = node
            .rmatch_indices(&format!("{name}-"))
            .find_map(|(at, found)| {
                let (before, rest) = node.split_at(at + found.len());
                let after = rest.trim_start_matches(|c: char| c.is_ascii_digit());
                let is_pod = after != rest
                    && pod.is_none_or(|pod| pod == &node[at..node.len() - after.len()]);
                is_pod.then(|| (before.to_owned(), after.to_owned()))
            });
        Self { name, affixes }
    }

    /// The ordinal of a node whose name differs from that of this node in nothing else.
    pub(super) fn ordinal_of(&self, node: &str) -> Option<u32> {
        let (before, after) = self.affixes.as_ref()?;
        node.strip_prefix(before)?.strip_suffix(after)?.parse().ok()
    }

    /// Identifies the set within its Kubernetes.
    pub(super) fn path(&self) -> Result<String, String> {
        let namespace = read("namespace")?;
        Ok(format!(
            "namespaces/{}/statefulsets/{}",
            namespace.trim(),
            self.name
        ))
    }

    /// The ordinals of the pods that should run. There are none if the set is deleted.
    pub(super) async fn ordinals(&self) -> Result<Range<u32>, ApiError> {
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
            ordinals: Option<Ordinals>,
        }
        #[derive(Deserialize)]
        struct Ordinals {
            start: Option<u32>,
        }
        let unavailable = |error: reqwest::Error| ApiError::Unavailable(error_chain(&error));
        let request = self
            .request()
            .map_err(|error| ApiError::Denied(error_chain(&*error)))?;
        let response = request.send().await.map_err(unavailable)?;
        match response.status() {
            StatusCode::NOT_FOUND => Ok(0..0),
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(ApiError::Denied(
                format!("the API server answered {status}"),
            )),
            _ => {
                let response = response.error_for_status().map_err(unavailable)?;
                let set: Set = response.json().await.map_err(unavailable)?;
                let start = set.spec.ordinals.and_then(|it| it.start).unwrap_or(0);
                let replicas = (set.metadata.deletion_timestamp).map_or(set.spec.replicas, |_| 0);
                Ok(start..start.saturating_add(replicas))
            }
        }
    }

    /// Reads the credentials each time, because Kubernetes replaces them.
    fn request(&self) -> Result<reqwest::RequestBuilder, Box<dyn std::error::Error>> {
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
        let path = self.path()?;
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

/// Reads a file of the service account.
fn read(name: &str) -> Result<String, String> {
    let path = Path::new(ACCOUNT).join(name);
    std::fs::read_to_string(&path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_like_the_own_one_have_an_ordinal() {
        for (own, other, ordinal) in [
            ("abide-1", "abide-12", Some(12)),
            ("abide-1", "eu-abide-3", None),
            ("abide-1", "abide-3-0", None),
            ("abide-1", "abide-old-1", None),
            ("eu-abide-1", "eu-abide-3", Some(3)),
            ("eu-abide-1", "us-abide-3", None),
            ("abide-1.abide-7", "abide-3.abide-7", Some(3)),
            ("abide-1.abide-7", "abide-1.abide-8", None),
            ("laptop", "abide-3", None),
        ] {
            let set = StatefulSet::new("abide".to_owned(), own, Some("abide-1"));
            assert_eq!(set.ordinal_of(other), ordinal, "{other} for {own}");
        }
    }
}
