//! Reads objects from the API server of Kubernetes with the service account of this pod. Start at [`get`].

use std::path::Path;
use std::time::Duration;

use abide_types::error_chain;
use reqwest::{Certificate, Client, StatusCode};
use serde::de::DeserializeOwned;

/// The credentials of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(3);

/// Why an object cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    /// Asking again does not help.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    Unavailable(String),
}

/// The object at a path such as `api/v1/nodes/worker-1`, or `None` if it does not exist.
pub(super) async fn get<T: DeserializeOwned>(path: &str) -> Result<Option<T>, ApiError> {
    let unavailable = |error: reqwest::Error| ApiError::Unavailable(error_chain(&error));
    let request = request(path).map_err(|error| ApiError::Denied(error_chain(&*error)))?;
    let response = request.send().await.map_err(unavailable)?;
    match response.status() {
        StatusCode::NOT_FOUND => Ok(None),
        status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
            Err(ApiError::Denied(format!("the API server answered {status}")))
        }
        _ => {
            let response = response.error_for_status().map_err(unavailable)?;
            response.json().await.map(Some).map_err(unavailable)
        }
    }
}

/// Reads the credentials each time, because Kubernetes replaces them.
fn request(path: &str) -> Result<reqwest::RequestBuilder, Box<dyn std::error::Error>> {
    let variable = |name: &str| std::env::var(name).map_err(|_| format!("{name} is not set"));
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let authorities = Certificate::from_pem_bundle(read("ca.crt")?.as_bytes())?;
    let client = Client::builder().tls_certs_only(authorities).no_proxy().timeout(TIMEOUT);
    let request = client.build()?.get(format!("https://{host}:{port}/{path}"));
    Ok(request.bearer_auth(read("token")?.trim()))
}

/// Reads a file of the service account.
pub(super) fn read(name: &str) -> Result<String, String> {
    let path = Path::new(ACCOUNT).join(name);
    std::fs::read_to_string(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}
