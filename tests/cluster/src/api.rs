//! An HTTP client for tests.

use std::sync::Once;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use serde_json::Value;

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
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|_| Value::String(format!("not JSON: {}", self.text())))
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
        static PROVIDER: Once = Once::new();
        // The client requires a provider even without TLS.
        PROVIDER.call_once(|| {
            let _ = rustls::crypto::ring::default_provider().install_default();
        });
        let client = reqwest::Client::builder()
            .timeout(deadline)
            .no_proxy()
            .build()
            .expect("the client's options are fixed");
        Api { client }
    }

    /// A client that trusts the authorities whose certificates are in `pem`.
    pub fn with_authority(deadline: Duration, pem: &[u8]) -> Api {
        // Installs the provider.
        drop(Api::new(deadline));
        let authorities = reqwest::Certificate::from_pem_bundle(pem).expect("certificates");
        let client = reqwest::Client::builder()
            .timeout(deadline)
            .no_proxy()
            .tls_certs_only(authorities)
            .build()
            .expect("the client's options are fixed");
        Api { client }
    }

    /// Like [`Api::with_authority`], with a token in all requests.
    pub fn with_token(deadline: Duration, pem: &[u8], token: &str) -> Api {
        // Installs the provider.
        drop(Api::new(deadline));
        let authorities = reqwest::Certificate::from_pem_bundle(pem).expect("certificates");
        let token = format!("Bearer {token}");
        let token = token.parse().expect("a token is valid in a header");
        let headers = HeaderMap::from_iter([(http::header::AUTHORIZATION, token)]);
        let client = reqwest::Client::builder()
            .timeout(deadline)
            .no_proxy()
            .tls_certs_only(authorities)
            .default_headers(headers)
            .build()
            .expect("the client's options are fixed");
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
        Ok(Answer {
            status: response.status(),
            headers: response.headers().clone(),
            body: response.bytes().await?,
        })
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
        self.request(Method::POST, url, &[], Bytes::new())
            .await
            .unwrap_or_else(|error| panic!("POST {url}: {error:?}"))
    }

    /// Sends a GET request. Panics if there is no response.
    pub async fn get(&self, url: &str) -> Answer {
        self.request(Method::GET, url, &[], Bytes::new())
            .await
            .unwrap_or_else(|error| panic!("GET {url}: {error:?}"))
    }

    /// Sends a PATCH request with an empty body, as operations on invocations expect it.
    pub async fn patch(&self, url: &str) -> Answer {
        self.request(Method::PATCH, url, &[], Bytes::new())
            .await
            .unwrap_or_else(|error| panic!("PATCH {url}: {error:?}"))
    }
}
