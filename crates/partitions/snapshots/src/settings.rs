//! How to reach object stores.

use std::time::Duration;

/// How failed requests are retried.
#[derive(Debug, Clone, PartialEq)]
pub struct RetryPolicy {
    /// The delay before the first retry.
    pub initial_interval: Duration,
    /// The factor by which each delay exceeds the previous one.
    pub factor: f64,
    /// The maximum delay.
    pub max_interval: Duration,
    /// The maximum number of retries.
    pub max_attempts: usize,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            initial_interval: Duration::from_millis(100),
            factor: 2.0,
            max_interval: Duration::from_secs(10),
            max_attempts: 10,
        }
    }
}

/// How to connect to object stores. Unset values are taken from the environment variables that the
/// official tools use.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StoreSettings {
    /// The region of S3.
    pub aws_region: Option<String>,
    /// The endpoint of a store that is compatible with S3.
    pub aws_endpoint_url: Option<String>,
    /// The ID of the access key for S3.
    pub aws_access_key_id: Option<String>,
    /// The secret of the access key.
    pub aws_secret_access_key: Option<String>,
    /// The session token, for temporary credentials.
    pub aws_session_token: Option<String>,
    /// Whether endpoints without TLS are allowed.
    pub aws_allow_http: bool,
    /// How failed requests are retried.
    pub retry: RetryPolicy,
}
