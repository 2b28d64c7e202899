//! Registers the services at a URL. Start at [`Endpoint`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_admin_types::deployments::{ListDeploymentsResponse, RegisterDeploymentResponse};
use abide_admin_types::services::ServiceMetadata;
use reqwest::{Client, ClientBuilder, Method, Url};
use serde_json::json;
use tokio::net::TcpStream;

use crate::clients::{client, is_local};
use crate::failure::Failure;
use crate::server::{Server, decode};

/// The advice for a discovery that has reached a server, but not its handlers.
pub(crate) const PATH_HINT: &str =
    "`--path` or `path` in abide-test.toml names the path at which a web framework serves the handlers";

/// The address of a process with services.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub(crate) url: Url,
    /// Whether it lacks HTTP/2, as [`Self::discover`] has found.
    pub(crate) uses_http_11: bool,
    /// Whether streams over HTTP/1.1 are safe, because no proxy can stand before it.
    pub(crate) may_stream: bool,
    /// Whether [`Self::discover`] has ever succeeded. All clones share this.
    pub(crate) was_discovered: Arc<AtomicBool>,
}

impl Endpoint {
    /// Parses a URL, `host:port` or a port on this machine.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let url = abide_input::address::url(text).ok();
        let url = url.and_then(|url| Url::parse(&url.to_string()).ok());
        let url = url.ok_or_else(|| Failure::Usage {
            message: format!("invalid service '{text}'"),
            hint: "use a URL such as http://localhost:9080, or a port; write a command after `--`".to_owned(),
        })?;
        Ok(Self { url, uses_http_11: false, may_stream: false, was_discovered: Arc::default() })
    }

    /// Notes that this command starts the program at the address.
    pub(crate) fn started_here(self) -> Self {
        Self { may_stream: true, ..self }
    }

    /// Sets the path of the handlers, unless the URL has a path of its own.
    pub(crate) fn below(mut self, path: &str) -> Self {
        if self.url.path() == "/" {
            self.url.set_path(path);
        }
        self
    }

    /// The URL without a slash at its end.
    pub(crate) fn base(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    /// Its port, if it is on this machine.
    pub(crate) fn local_port(&self) -> Option<u16> {
        self.url.port_or_known_default().filter(|_| is_local(&self.url))
    }

    pub(crate) async fn connect(&self) -> Option<TcpStream> {
        let host = self.url.host_str()?;
        let port = self.url.port_or_known_default()?;
        TcpStream::connect(format!("{host}:{port}")).await.ok()
    }

    pub(crate) fn was_discovered(&self) -> bool {
        self.was_discovered.load(Ordering::Relaxed)
    }

    /// A client for its version of HTTP.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let version = if self.uses_http_11 { ClientBuilder::http1_only } else { ClientBuilder::http2_prior_knowledge };
        let client = client([self.url.as_str()], version).map_err(std::io::Error::other);
        client.map_err(Failure::cannot("create an HTTP client"))
    }

    /// Its services, without the fields that differ in each registration. Registers nothing.
    pub(crate) async fn discover(&mut self, server: &Server) -> Result<Vec<ServiceMetadata>, Failure> {
        self.uses_http_11 = false;
        let mut found = self.post(server, true).await;
        if found.as_ref().is_err_and(Failure::lacks_http_2) {
            self.uses_http_11 = true;
            found = self.post(server, true).await;
        }
        let mut services = found?.services;
        self.was_discovered.store(true, Ordering::Relaxed);
        for service in &mut services {
            (service.deployment_id, service.revision) = Default::default();
        }
        Ok(services)
    }

    /// Registers its services, in place of earlier ones at its URL.
    pub(crate) async fn register(&self, server: &Server) -> Result<(), Failure> {
        self.post(server, false).await.map(drop)
    }

    async fn post(&self, server: &Server, dry_run: bool) -> Result<RegisterDeploymentResponse, Failure> {
        let streams = self.uses_http_11 && self.may_stream && !self.has_streams_off(server).await?;
        let body = json!({
            "uri": self.url.as_str(),
            "use_http_11": self.uses_http_11,
            "stream_http_11": streams,
            "force": true,
            "dry_run": dry_run,
        });
        decode(server.admin(Method::POST, "/deployments", Some(&body)).await?).await
    }

    /// Whether the user has registered its URL with `--no-stream`.
    async fn has_streams_off(&self, server: &Server) -> Result<bool, Failure> {
        let ListDeploymentsResponse { deployments } = server.get("/deployments").await?;
        let without_streams = deployments.iter().filter(|deployment| deployment.fields.stream == Some(false));
        let mut uris = without_streams.filter_map(|deployment| deployment.fields.uri.as_deref());
        Ok(uris.any(|uri| abide_input::address::is_same(uri, self.url.as_str())))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::cli::mount_path;

    #[test]
    fn a_service_can_be_a_port_or_an_address() {
        let full = |text: &str| Endpoint::parse(text).unwrap().url.to_string();
        assert_eq!(full("9080"), "http://localhost:9080/");
        assert_eq!(full("shop:9080"), "http://shop:9080/");
        assert_eq!(full("https://shop/api"), "https://shop/api");
        for wrong in ["", "ftp://shop", "a b"] {
            assert!(Endpoint::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_url_keeps_its_own_path() {
        let below = |text: &str, path: &str| Endpoint::parse(text).unwrap().below(&mount_path(path).unwrap());
        assert_eq!(below("9080", "api/restate/").base(), "http://localhost:9080/api/restate");
        assert_eq!(below("9080", "/").base(), "http://localhost:9080");
        assert_eq!(below("http://shop/api", "/restate").base(), "http://shop/api");
    }
}
