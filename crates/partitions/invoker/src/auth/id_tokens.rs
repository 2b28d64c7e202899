//! Google ID tokens for requests to deployments, such as private services of Google Cloud Run.
//!
//! The node uses the service account of a key file, if one is configured. Otherwise it uses the account of its machine
//! in Google Cloud, for which Google's metadata server issues tokens. A deployment can name another account. The node
//! then requests the ID token from the IAM API, with the access token of its own account. Start at
//! [`IdTokens::authorize`].

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use abide_renewal::Renewable;
use abide_types::root_cause;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use reqwest::{Client, RequestBuilder};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::auth::credential_cache::{Credential, CredentialCache};
use crate::auth::service_account::ServiceAccount;

/// The header for the token. Cloud Run removes it, and passes `authorization` on to the service.
const HEADER: HeaderName = HeaderName::from_static("x-serverless-authorization");
/// The environment variable with the host of the metadata server, as in Google's own libraries.
const METADATA_VARIABLE: &str = "GCE_METADATA_HOST";
const METADATA_HOST: &str = "metadata.google.internal";
/// The environment variable with the path of a key file.
const KEY_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
/// The OAuth scope that the IAM API requires.
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// The environment variable with another URL of the IAM API, as in Google's own tools.
const IAM_VARIABLE: &str = "CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS";
const IAM_URL: &str = "https://iamcredentials.googleapis.com/";
/// Timeout of a request for a token.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies a token by its audience and by the service account whose identity it proves.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TokenKey {
    pub(crate) audience: String,
    /// The service account. `None` stands for the account of the node.
    pub(crate) service_account: Option<String>,
}

/// Why a request could not get a token.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot get a Google ID token for {audience}: {reason}")]
pub(crate) struct IdTokenError {
    audience: String,
    reason: String,
}

/// Requests tokens and keeps them until they expire.
#[derive(Debug)]
pub struct IdTokens {
    /// The account from the key file. `None` if the node uses the account of its machine.
    account: Option<Renewable<ServiceAccount>>,
    metadata_url: String,
    /// The URL of the IAM API, which ends with a slash.
    iam_url: String,
    /// The HTTP client. It is created for the first token, because most nodes need none.
    http: Mutex<Option<Client>>,
    tokens: CredentialCache<TokenKey, HeaderValue>,
}

impl Default for IdTokens {
    fn default() -> Self {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let host = variable(METADATA_VARIABLE).unwrap_or_else(|| METADATA_HOST.to_owned());
        Self {
            account: variable(KEY_VARIABLE).map(|path| ServiceAccount::follow(path.into())),
            metadata_url: format!("http://{host}"),
            iam_url: variable(IAM_VARIABLE).unwrap_or_else(|| IAM_URL.to_owned()),
            http: Mutex::default(),
            tokens: CredentialCache::default(),
        }
    }
}

impl IdTokens {
    /// Adds a valid token to the headers of a request.
    pub(crate) async fn authorize(
        self: &Arc<Self>,
        key: &TokenKey,
        headers: &mut HeaderMap,
    ) -> Result<(), IdTokenError> {
        let request = || {
            let tokens = Arc::clone(self);
            let key = key.clone();
            async move { tokens.request(&key).await.map_err(|reason| IdTokenError { audience: key.audience, reason }) }
        };
        let header = self.tokens.get(key, request).await?;
        headers.insert(HEADER, header);
        Ok(())
    }

    async fn request(&self, key: &TokenKey) -> Result<Credential<HeaderValue>, String> {
        let token = match &key.service_account {
            None => self.of_node(&key.audience).await?,
            Some(account) => self.of_account(account, &key.audience).await?,
        };
        let mut header =
            HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| "the response is not a token".to_owned())?;
        header.set_sensitive(true);
        let expires_at = expiry(&token).ok_or("the response is not an ID token")?;
        Ok(Credential::new(header, expires_at))
    }

    async fn of_node(&self, audience: &str) -> Result<String, String> {
        #[derive(Deserialize)]
        struct Issued {
            id_token: String,
        }
        if let Some(account) = &self.account {
            let account = account.get()?;
            let request = account.exchange(&self.http()?, "target_audience", audience)?;
            let issued = text(request).await?;
            return Ok(parse::<Issued>(&issued)?.id_token);
        }
        let parameters = [("audience", audience), ("format", "full")];
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
        self.metadata(&format!("identity?{query}")).await
    }

    async fn of_account(&self, account: &str, audience: &str) -> Result<String, String> {
        #[derive(Deserialize)]
        struct Access {
            access_token: String,
        }
        #[derive(Deserialize)]
        struct Generated {
            token: String,
        }
        let access = match &self.account {
            Some(own) => {
                let own = own.get()?;
                text(own.exchange(&self.http()?, "scope", SCOPE)?).await?
            }
            None => self.metadata("token").await?,
        };
        let Access { access_token } = parse(&access)?;
        let url = format!("{}v1/projects/-/serviceAccounts/{account}:generateIdToken", self.iam_url);
        let request = self.http()?.post(url).bearer_auth(access_token);
        let body = json!({ "audience": audience, "includeEmail": true });
        let generated = text(request.json(&body)).await?;
        Ok(parse::<Generated>(&generated)?.token)
    }

    /// Asks Google's metadata server about the account of the node's machine.
    async fn metadata(&self, path: &str) -> Result<String, String> {
        let url = format!("{}/computeMetadata/v1/instance/service-accounts/default/{path}", self.metadata_url);
        text(self.http()?.get(url).header("metadata-flavor", "Google")).await
    }

    fn http(&self) -> Result<Client, String> {
        let mut http = self.http.lock();
        if let Some(http) = &*http {
            return Ok(http.clone());
        }
        let client = Client::builder().timeout(TIMEOUT).build();
        let client = client.map_err(|error| error.to_string())?;
        Ok(http.insert(client).clone())
    }
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| format!("invalid response: {error}"))
}

async fn text(request: RequestBuilder) -> Result<String, String> {
    let response = request.send().await.map_err(|error| root_cause(&error))?;
    let status = response.status();
    let text = response.text().await.map_err(|error| root_cause(&error))?;
    if status.is_success() {
        Ok(text.trim().to_owned())
    } else {
        Err(format!("Google responded with {status}: {}", text.trim()))
    }
}

/// When a token expires, according to the `exp` claim of the JWT. `None` if the token has another format.
fn expiry(token: &str) -> Option<SystemTime> {
    #[derive(Deserialize)]
    struct Claims {
        exp: u64,
    }
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let Claims { exp } = serde_json::from_slice(&claims).ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(exp))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn tokens_tell_when_they_expire() {
        let token = format!("e30.{}.signature", URL_SAFE_NO_PAD.encode(r#"{"exp":60}"#));
        let expected = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        assert_eq!(expiry(&token), Some(expected));
        assert_eq!(expiry("opaque"), None);
    }
}
