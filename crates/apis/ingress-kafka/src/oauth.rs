//! Access tokens for brokers that use OAuth (`OAUTHBEARER`).
//!
//! The Kafka client asks for a token in a callback that must not wait. Therefore, a task requests tokens from the
//! identity provider before they are needed. Start at [`Tokens::start`].

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use abide_schema::{KafkaProperties, oauth};
use abide_types::credentials::{masked_address, masked_text};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rdkafka::client::OAuthToken;
use reqwest::Client;
use serde::Deserialize;
use serde_json::Value;
use tokio::task::AbortHandle;

/// Timeout of a request to the identity provider.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed request. The old token stays valid for at least half of its lifetime.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The lifetime of a token for which the identity provider does not tell it.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);
/// Tokens with a longer lifetime are renewed as if they had this one.
const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// The account of this server at an identity provider.
#[derive(Clone)]
pub(crate) struct Account {
    endpoint: String,
    client_id: String,
    client_secret: String,
    scope: Option<String>,
}

impl Account {
    /// Takes the account out of the properties, because the Kafka client does not know them. `None` if the brokers use
    /// another mechanism.
    pub(crate) fn take(properties: &mut KafkaProperties) -> Option<Self> {
        if !oauth::is_used(properties) {
            return None;
        }
        let mut take = |name: &str| properties.remove(name);
        take(oauth::METHOD);
        Some(Self {
            endpoint: take(oauth::ENDPOINT)?,
            client_id: take(oauth::CLIENT_ID)?,
            client_secret: take(oauth::CLIENT_SECRET)?,
            scope: take(oauth::SCOPE),
        })
    }

    /// Requests a token. Returns it with its lifetime.
    async fn request(&self, http: &Client) -> Result<(OAuthToken, Duration), Box<dyn Error + Send + Sync>> {
        #[derive(Deserialize)]
        struct Granted {
            access_token: String,
            #[serde(default)]
            expires_in: Value,
        }
        let body = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(self.scope.iter().map(|scope| ("scope", scope)))
            .finish();
        let response = http
            .post(&self.endpoint)
            .basic_auth(&self.client_id, Some(&self.client_secret))
            .header("content-type", "application/x-www-form-urlencoded")
            .header("accept", "application/json")
            .body(body)
            .send()
            .await?
            .error_for_status()?;
        let granted: Granted = response.json().await?;
        let lifetime = lifetime(&granted.expires_in);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        let token = OAuthToken {
            principal_name: subject(&granted.access_token).unwrap_or_else(|| self.client_id.clone()),
            token: granted.access_token,
            lifetime_ms: i64::try_from((now + lifetime).as_millis())?,
        };
        Ok((token, lifetime))
    }
}

/// The current token of a Kafka client. Dropping it ends the requests for new ones.
pub(crate) struct Tokens {
    current: Arc<Mutex<OAuthToken>>,
    refresh: AbortHandle,
}

impl Tokens {
    /// Requests the first token, and then a new one after half of the lifetime of the last.
    pub(crate) async fn start(account: Account) -> Result<Self, String> {
        let cannot = |error: &dyn Error| {
            let endpoint = masked_address(&account.endpoint);
            format!("cannot get a token from {endpoint}: {}", masked_text(&error.to_string()))
        };
        let http = Client::builder().timeout(TIMEOUT).build();
        let http = http.map_err(|error| cannot(&error))?;
        let first = account.request(&http).await;
        let (token, lifetime) = first.map_err(|error| cannot(&*error))?;
        let current = Arc::new(Mutex::new(token));
        let refresh = tokio::spawn(refresh(account, http, lifetime, Arc::clone(&current)));
        Ok(Self { current, refresh: refresh.abort_handle() })
    }

    /// The current token.
    pub(crate) fn get(&self) -> OAuthToken {
        let token = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        OAuthToken {
            token: token.token.clone(),
            principal_name: token.principal_name.clone(),
            lifetime_ms: token.lifetime_ms,
        }
    }
}

impl Drop for Tokens {
    fn drop(&mut self) {
        self.refresh.abort();
    }
}

async fn refresh(account: Account, http: Client, first: Duration, current: Arc<Mutex<OAuthToken>>) {
    let mut pause = first / 2;
    loop {
        tokio::time::sleep(pause.max(Duration::from_secs(1))).await;
        pause = match account.request(&http).await {
            Ok((token, lifetime)) => {
                *current.lock().unwrap_or_else(PoisonError::into_inner) = token;
                lifetime / 2
            }
            Err(error) => {
                tracing::warn!(endpoint = account.endpoint, %error, "cannot renew the token for Kafka");
                RETRY_AFTER
            }
        };
    }
}

/// Reads `expires_in`. Some providers, such as Microsoft Entra ID, send the number as text.
fn lifetime(expires_in: &Value) -> Duration {
    let seconds = match expires_in {
        Value::String(text) => text.trim().parse().ok(),
        other => other.as_f64(),
    };
    seconds
        .filter(|seconds: &f64| *seconds >= 1.0)
        .map_or(DEFAULT_LIFETIME, |seconds| Duration::from_secs_f64(seconds.min(MAX_LIFETIME.as_secs_f64())))
}

/// The subject of a token in the JWT format. The Kafka client uses it only in its log.
fn subject(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Claims {
        sub: String,
    }
    let claims = token.split('.').nth(1)?;
    let claims = URL_SAFE_NO_PAD.decode(claims).ok()?;
    let Claims { sub } = serde_json::from_slice(&claims).ok()?;
    Some(sub)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(mechanism: &str) -> KafkaProperties {
        let all = [
            ("bootstrap.servers", "b:9092"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", mechanism),
            (oauth::METHOD, "oidc"),
            (oauth::ENDPOINT, "https://login/token"),
            (oauth::CLIENT_ID, "abide"),
            (oauth::CLIENT_SECRET, "s"),
        ];
        let all = all.into_iter();
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn the_account_is_not_passed_to_the_kafka_client() {
        let mut with_oauth = properties("OAUTHBEARER");
        let account = Account::take(&mut with_oauth);
        assert_eq!(account.map(|account| account.client_id).as_deref(), Some("abide"));
        let left: Vec<&str> = with_oauth.keys().map(String::as_str).collect();
        assert_eq!(left, ["bootstrap.servers", "sasl.mechanism", "security.protocol"]);
        assert!(Account::take(&mut properties("PLAIN")).is_none());
    }

    #[test]
    fn the_lifetime_is_a_number_or_text_within_bounds() {
        for (json, seconds) in [
            ("3599", 3599),
            ("3599.0", 3599),
            (r#""3599""#, 3599),
            ("18446744073709551615", 86_400),
            ("null", 300),
            ("0", 300),
            ("-1", 300),
            (r#""NaN""#, 300),
            (r#""soon""#, 300),
        ] {
            let expires_in = serde_json::from_str(json).expect("valid JSON");
            assert_eq!(lifetime(&expires_in).as_secs(), seconds, "{json}");
        }
    }

    #[test]
    fn the_principal_is_the_subject_of_the_token() {
        let token = format!("e30.{}.x", URL_SAFE_NO_PAD.encode(r#"{"sub":"alice"}"#));
        assert_eq!(subject(&token).as_deref(), Some("alice"));
        assert_eq!(subject("opaque"), None);
    }
}
