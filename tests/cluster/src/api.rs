//! An HTTP client for tests.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use reqwest::{Certificate, ClientBuilder};
use serde_json::{Value, json};

/// A response.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// The body as JSON. A body that is not JSON becomes a text that starts with `not JSON`.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| Value::String(format!("not JSON: {}", self.text())))
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The JSON body of a 2xx response, or else the status and the body as an error.
    pub fn success(&self) -> Result<Value, String> {
        match self.status.is_success() {
            true if self.body.is_empty() => Ok(Value::Null),
            true => Ok(self.json()),
            false => Err(format!("{}: {}", self.status, self.text())),
        }
    }

    /// The JSON body of a 2xx response. Panics on any other status.
    #[track_caller]
    pub fn expect_success(&self) -> Value {
        match self.success() {
            Ok(body) => body,
            Err(error) => panic!("{error}"),
        }
    }

    /// Panics unless the response has this status.
    #[track_caller]
    pub fn expect_status(&self, status: u16) -> &Answer {
        assert_eq!(self.status.as_u16(), status, "{}", self.text());
        self
    }
}

/// Like [`Answer::success`], for a request that may have got no response.
pub fn success(answer: Result<Answer, reqwest::Error>) -> Result<Value, String> {
    answer.map_err(|error| format!("{error:?}"))?.success()
}

/// A client whose requests all have a deadline.
#[derive(Clone)]
pub struct Api {
    client: reqwest::Client,
}

impl Default for Api {
    fn default() -> Self {
        Api::new(Duration::from_secs(60))
    }
}

impl Api {
    /// A client whose requests fail after `deadline`.
    pub fn new(deadline: Duration) -> Api {
        Api::build(deadline, |client| client)
    }

    /// A client that trusts the authorities whose certificates are in `pem`.
    pub fn with_authority(deadline: Duration, pem: &[u8]) -> Api {
        Api::build(deadline, |client| client.tls_certs_only(authorities(pem)))
    }

    /// Like [`Api::with_authority`], with a token in all requests.
    pub fn with_token(deadline: Duration, pem: &[u8], token: &str) -> Api {
        let token = format!("Bearer {token}");
        let token = token.parse().expect("a token is valid in a header");
        let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, token)]);
        Api::build(deadline, |client| client.tls_certs_only(authorities(pem)).default_headers(headers))
    }

    fn build(deadline: Duration, customize: impl FnOnce(ClientBuilder) -> ClientBuilder) -> Api {
        // The client requires a provider even without TLS. Only the first call installs it.
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // No test needs the authorities of the system, which take long to read.
        let client = reqwest::Client::builder().timeout(deadline).no_proxy().tls_certs_only([]);
        let client = customize(client).build().expect("the options are valid");
        Api { client }
    }

    /// Sends a request.
    pub async fn request(
        &self,
        method: Method,
        url: &str,
        headers: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Answer, reqwest::Error> {
        let mut request = self.client.request(method, url).body(body.into());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = request.send().await?;
        Ok(Answer { status: response.status(), headers: response.headers().clone(), body: response.bytes().await? })
    }

    /// Sends a request with a JSON body, or without a body for `null`.
    pub async fn json(&self, method: Method, url: &str, body: &Value) -> Result<Answer, reqwest::Error> {
        let headers = ["accept", "content-type"].map(|name| (name, "application/json"));
        match body {
            Value::Null => self.request(method, url, &headers[..1], "").await,
            body => self.request(method, url, &headers, body.to_string()).await,
        }
    }

    /// The rows of an SQL query at the admin API with this base URL.
    pub async fn query(&self, admin: &str, query: &str) -> Result<Vec<Value>, String> {
        let url = format!("{admin}/query");
        let body = json!({ "query": query });
        match success(self.json(Method::POST, &url, &body).await)?["rows"].take() {
            Value::Array(rows) => Ok(rows),
            other => Err(format!("invalid rows: {other}")),
        }
    }

    /// Posts JSON. Panics if there is no response.
    pub async fn post(&self, url: &str, body: &Value) -> Answer {
        let json = [("content-type", "application/json")];
        self.request(Method::POST, url, &json, body.to_string())
            .await
            .unwrap_or_else(|error| panic!("POST {url}: {error:?}"))
    }

    /// Posts an empty body. Panics if there is no response.
    pub async fn post_empty(&self, url: &str) -> Answer {
        self.request(Method::POST, url, &[], Bytes::new()).await.unwrap_or_else(|error| panic!("POST {url}: {error:?}"))
    }

    /// Sends a GET request. Panics if there is no response.
    pub async fn get(&self, url: &str) -> Answer {
        self.request(Method::GET, url, &[], Bytes::new()).await.unwrap_or_else(|error| panic!("GET {url}: {error:?}"))
    }

    /// Sends a PATCH request with an empty body, as operations on invocations expect it.
    pub async fn patch(&self, url: &str) -> Answer {
        self.request(Method::PATCH, url, &[], Bytes::new())
            .await
            .unwrap_or_else(|error| panic!("PATCH {url}: {error:?}"))
    }
}

fn authorities(pem: &[u8]) -> Vec<Certificate> {
    Certificate::from_pem_bundle(pem).expect("certificates")
}
