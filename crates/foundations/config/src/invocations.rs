//! Defaults for invocations, which services and deployments can override.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text::{attempts, duration};

/// Retries of failed attempts, for services and deployments that do not define their own policy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct RetryPolicy {
    /// Pause before the first retry. Higher values reduce the load on a failing service. Lower
    /// values recover sooner from short failures.
    #[serde(with = "duration")]
    pub initial_interval: Duration,
    /// Factor by which each pause is longer than the previous one.
    pub exponentiation_factor: f64,
    /// Maximum pause between two attempts.
    #[serde(with = "duration")]
    pub max_interval: Duration,
    /// Maximum number of attempts, including the first one. `"unlimited"` retries forever. Attempts
    /// that did not reach the handler do not count.
    #[serde(with = "attempts")]
    pub max_attempts: Option<u32>,
    /// What happens to an invocation after the last attempt has failed.
    pub on_max_attempts: OnMaxAttempts,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self {
            initial_interval: Duration::from_millis(500),
            exponentiation_factor: 2.0,
            max_interval: Duration::from_secs(60),
            max_attempts: Some(70),
            on_max_attempts: OnMaxAttempts::Pause,
        }
    }
}

/// What happens to an invocation after the last attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", try_from = "String")]
pub enum OnMaxAttempts {
    /// Pauses the invocation until an operator resumes it. Its key stays locked.
    Pause,
    /// Fails the invocation.
    Kill,
}

impl TryFrom<String> for OnMaxAttempts {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.as_str() {
            "pause" => Ok(Self::Pause),
            "kill" => Ok(Self::Kill),
            _ => Err(format!("invalid action '{text}': use pause or kill")),
        }
    }
}
