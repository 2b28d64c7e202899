//! The HTTP client for the admin API and the ingress.
//!
//! Start at [`Server::admin`] and [`Server::query`]. [`route`] builds paths, [`quote`] values in SQL.

pub(crate) mod spool;
mod urls;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use abide_admin_types::error::CODE_HEADER;
use abide_input::{pem, text};
use abide_terminal::{Rows, note};
use abide_types::root_cause;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue, WARNING};
use reqwest::{Certificate, Client, Method, RequestBuilder, Response};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};

pub(crate) use self::spool::Spool;
use self::urls::Urls;
pub(crate) use self::urls::base;
use crate::cli::{TOKEN_VARIABLE, Target};
use crate::clients::client;
use crate::failure::{Api, Failure, Rejection};
use crate::messages;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of requests to the admin API. A handler can take any time.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout for a long list, and for a large value.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);
/// The header that tells the failure of a handler from an error of the ingress.
pub(crate) const ERROR_SOURCE: &str = "x-restate-error-source";
/// How often [`retry`] repeats a request, a second apart.
const RETRIES_MAX: u32 = 15;
/// Characters of a path that need no encoding.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A server, or any node of a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    http: Client,
    admin: Arc<Urls>,
    ingress: Arc<Urls>,
    /// The warnings that were shown. A command with many requests shows each one once.
    warnings: Arc<Mutex<BTreeSet<String>>>,
}

/// The path to a resource. Parts can contain any characters.
pub(crate) fn route(parts: &[&str]) -> String {
    let mut path = String::new();
    for part in parts {
        path.push('/');
        path.extend(utf8_percent_encode(part, PLAIN));
    }
    path
}

/// A query string with the parameters that have a value.
pub(crate) fn parameters(parameters: &[(&str, Option<&str>)]) -> String {
    let given = parameters.iter().filter_map(|(name, value)| Some((*name, (*value)?)));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    if query.is_empty() { query } else { format!("?{query}") }
}

/// A text in an SQL query.
pub(crate) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Reads bytes in the row of a query.
pub(crate) fn hexadecimal<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    hex::decode(String::deserialize(deserializer)?).map(Bytes::from).map_err(D::Error::custom)
}

impl Server {
    /// A client. Does not connect yet.
    pub(crate) fn new(target: &Target) -> Result<Self, Failure> {
        let mut headers = HeaderMap::new();
        if let Some(token) = &target.token {
            let value = HeaderValue::from_str(&format!("Bearer {}", text::token(token)));
            let mut value = value.map_err(|_| Failure::Usage {
                message: "invalid access token".to_owned(),
                hint: format!("check `--token` and {TOKEN_VARIABLE} for line breaks"),
            })?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let authorities = target.cacert.as_deref().map(authorities).transpose()?;
        let admin = Urls::parse(&target.admin, 9070)?;
        let ingress = Urls::parse(&target.ingress, 8080)?;
        let http = client(admin.all().chain(ingress.all()), |http| {
            let http = http.default_headers(headers.clone()).connect_timeout(CONNECT_TIMEOUT);
            match authorities.clone() {
                Some(authorities) => http.tls_certs_only(authorities),
                None => http,
            }
        });
        let http = http.map_err(std::io::Error::other).map_err(Failure::cannot("create an HTTP client"))?;
        Ok(Self { http, admin: Arc::new(admin), ingress: Arc::new(ingress), warnings: Arc::default() })
    }

    /// Sends a request to the admin API.
    pub(crate) async fn admin(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response, Failure> {
        self.admin_with(method, path, body).await
    }

    /// Like [`Self::admin`], with a body of any type.
    pub(crate) async fn admin_with(
        &self,
        method: Method,
        path: &str,
        body: Option<&impl Serialize>,
    ) -> Result<Response, Failure> {
        let url = format!("{}{path}", self.admin.first());
        let mut request = self.http.request(method, url).timeout(ADMIN_TIMEOUT);
        request = request.header("accept", "application/json");
        if let Some(body) = body {
            request = request.json(body);
        }
        self.send(Api::Admin, request).await
    }

    /// Like [`Self::admin`], with a body that is sent unchanged.
    pub(crate) async fn send_bytes(
        &self,
        method: Method,
        path: &str,
        body: impl Into<reqwest::Body>,
    ) -> Result<Response, Failure> {
        let request = self.http.request(method, format!("{}{path}", self.admin.first()));
        self.send(Api::Admin, request.body(body).timeout(ADMIN_TIMEOUT)).await
    }

    /// Like [`Self::admin`], for a request or a response that can be large. `finish` adds the body.
    pub(crate) async fn transfer(
        &self,
        method: Method,
        path: &str,
        finish: impl FnOnce(RequestBuilder) -> RequestBuilder,
    ) -> Result<Response, Failure> {
        let request = self.http.request(method, format!("{}{path}", self.admin.first()));
        self.send(Api::Admin, finish(request).header("accept", "application/json").timeout(TRANSFER_TIMEOUT)).await
    }

    /// A request of long work, which survives a failover. It must be safe to repeat.
    pub(crate) async fn persistently<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Failure> {
        decode(retry(|| self.admin(method.clone(), path, body)).await?).await
    }

    /// Fails unless the cluster has a feature. A command of several steps asks this before it changes anything.
    pub(crate) async fn require_feature(&self, feature: &str, action: &str) -> Result<(), Failure> {
        let version: Value = self.persistently(Method::GET, "/version", None).await?;
        if version["features"][feature] == true {
            return Ok(());
        }
        Err(Failure::Negative {
            message: format!("cannot {action}: the cluster runs an older version"),
            hint: Some("upgrade all nodes, then run `abidectl upgrade finalize`".to_owned()),
        })
    }

    /// Gets JSON from the admin API.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        let response = self.admin(Method::GET, path, None).await?;
        decode(response).await
    }

    /// Runs an SQL query of the user, and returns all of its columns.
    pub(crate) async fn table(&self, query: &str) -> Result<Rows, Failure> {
        let body = json!({ "query": query, "all_columns": true });
        let response = self.admin(Method::POST, "/query", Some(&body)).await?;
        decode(response).await
    }

    /// Runs an SQL query and returns all rows.
    pub(crate) async fn rows<T: DeserializeOwned>(&self, query: &str) -> Result<Vec<T>, Failure> {
        #[derive(Deserialize)]
        struct Answer<T> {
            rows: Vec<T>,
            error: Option<String>,
        }
        let body = json!({ "query": query });
        let answer: Answer<T> = decode(self.admin(Method::POST, "/query", Some(&body)).await?).await?;
        match answer.error {
            Some(error) => Err(Failure::Incomplete { error }),
            None => Ok(answer.rows),
        }
    }

    /// The number of rows. `from` is what follows that word in a query.
    pub(crate) async fn count(&self, from: &str) -> Result<usize, Failure> {
        #[derive(Deserialize)]
        struct Row {
            n: usize,
        }
        let query = format!("select count(*) as n from {from}");
        Ok(retry(|| self.rows::<Row>(&query)).await?.iter().map(|row| row.n).sum())
    }

    /// Whether both APIs accept requests.
    pub(crate) async fn is_serving(&self) -> bool {
        for (api, urls) in [(Api::Ingress, &self.ingress), (Api::Admin, &self.admin)] {
            let request = self.http.get(format!("{}/health", urls.first()));
            let request = request.timeout(CONNECT_TIMEOUT);
            if self.send(api, request).await.is_err() {
                return false;
            }
        }
        true
    }

    /// A POST request to the ingress, for [`Server::call`].
    pub(crate) fn request(&self, path: &str) -> RequestBuilder {
        self.ingress_request(Method::POST, path)
    }

    /// A request to the ingress, for [`Server::call`].
    pub(crate) fn ingress_request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.ingress.first()))
    }

    /// Sends a request to the ingress.
    pub(crate) async fn call(&self, request: RequestBuilder) -> Result<Response, Failure> {
        self.send(Api::Ingress, request).await
    }

    /// Reads a result at the ingress. The failure of a handler is a result too, and has the header [`ERROR_SOURCE`].
    pub(crate) async fn result_at(&self, path: &str) -> Result<Response, Failure> {
        let request = self.ingress_request(Method::GET, path).timeout(TRANSFER_TIMEOUT);
        let response = self.exchange(Api::Ingress, request).await?;
        if is_from_handler(&response) { Ok(response) } else { successful(response).await }
    }

    /// Shows a warning, unless it was shown before.
    pub(crate) fn warn(&self, text: &str) {
        let mut shown = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if shown.insert(text.to_owned()) {
            note!("warning: {text}");
        }
    }

    async fn send(&self, api: Api, request: RequestBuilder) -> Result<Response, Failure> {
        successful(self.exchange(api, request).await?).await
    }

    async fn exchange(&self, api: Api, request: RequestBuilder) -> Result<Response, Failure> {
        let urls = match api {
            Api::Admin => &self.admin,
            Api::Ingress => &self.ingress,
        };
        let response = urls.send(request).await.map_err(|error| Failure::Unreachable {
            api,
            url: urls.to_string(),
            cause: root_cause(&error),
        })?;
        for warning in response.headers().get_all(WARNING) {
            let warning = String::from_utf8_lossy(warning.as_bytes());
            self.warn(warning.split('"').nth(1).unwrap_or(&warning));
        }
        Ok(response)
    }
}

async fn successful(response: Response) -> Result<Response, Failure> {
    if response.status().is_success() {
        Ok(response)
    } else {
        Err(Failure::Rejected(Box::new(rejection(response).await)))
    }
}

fn is_from_handler(response: &Response) -> bool {
    response.headers().get(ERROR_SOURCE).is_some_and(|source| source == "invocation")
}

/// Repeats a request while the server is overloaded or lacks a leader. The request must be safe to repeat.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Failure>>>(request: impl Fn() -> F) -> Result<T, Failure> {
    for _ in 0..RETRIES_MAX {
        match request().await {
            Err(failure) if failure.has_status(429) || failure.has_status(503) => {}
            result => return result,
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    request().await
}

/// Reads the JSON in a response.
pub(crate) async fn decode<T: DeserializeOwned>(response: Response) -> Result<T, Failure> {
    let url = response.url().to_string();
    response.json().await.map_err(|error| invalid(url, &error))
}

/// Reads the body of a response.
pub(crate) async fn bytes(response: Response) -> Result<Bytes, Failure> {
    let url = response.url().to_string();
    response.bytes().await.map_err(|error| invalid(url, &error))
}

fn invalid(url: String, error: &reqwest::Error) -> Failure {
    let detail = root_cause(error);
    Failure::Response { url, detail }
}

/// The certificates in a PEM file.
fn authorities(path: &Path) -> Result<Vec<Certificate>, Failure> {
    let read = || -> std::io::Result<_> {
        let found = pem::certificates(&text::in_utf8(&std::fs::read(path)?)).map_err(std::io::Error::other)?;
        found.iter().map(|der| Certificate::from_der(der).map_err(std::io::Error::other)).collect()
    };
    read().map_err(Failure::cannot(&format!("read {}", path.display())))
}

async fn rejection(response: Response) -> Rejection {
    /// What the errors of the ingress and of the admin API have in common.
    #[derive(Deserialize)]
    struct Body {
        message: String,
    }
    let status = response.status();
    let header = |name: &str| {
        let value = response.headers().get(name)?;
        Some(value.to_str().ok()?.to_owned())
    };
    let from_handler = is_from_handler(&response);
    let invocation = header("x-restate-id");
    let code = header(CODE_HEADER).and_then(|code| serde_json::from_value(code.into()).ok());
    // The status is an error already. A second one in its body adds nothing.
    let text = response.text().await.unwrap_or_default();
    let message = match serde_json::from_str::<Body>(&text) {
        Ok(body) => messages::plain(&body.message).to_owned(),
        Err(_) if text.trim().is_empty() => format!("the server responded with {status}"),
        Err(_) => text.trim().to_owned(),
    };
    Rejection { status: status.as_u16(), code, message, from_handler, invocation, hint: None }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn paths_and_queries_can_contain_any_text() {
        assert_eq!(route(&["state", "My_Service", "a/b ü"]), "/state/My_Service/a%2Fb%20%C3%BC");
        assert_eq!(parameters(&[("a", None), ("b", Some("x&y"))]), "?b=x%26y");
        assert_eq!(quote("it's"), "'it''s'");
    }

    #[test]
    fn urls_need_a_host() {
        for url in ["http://localhost:9070/", "localhost:9070"] {
            assert_eq!(base(url, 9070).unwrap(), "http://localhost:9070");
        }
        for wrong in ["", "ftp://x"] {
            assert!(matches!(base(wrong, 9070), Err(Failure::Usage { .. })), "{wrong}");
        }
    }
}
