//! The key of a Google service account, for nodes outside of Google Cloud.
//!
//! A request that is signed with the key is exchanged for a token. Start at [`ServiceAccount::exchange`].

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use abide_access::jwt::SigningKey;
use abide_renewal::Renewable;
use reqwest::{Client, RequestBuilder};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde_json::json;

/// How long a signed request is valid, in seconds. Google accepts at most an hour.
const VALID_FOR: u64 = 300;

/// A service account with its private key.
#[derive(Debug)]
pub(crate) struct ServiceAccount {
    email: String,
    token_url: String,
    key: SigningKey,
}

impl ServiceAccount {
    /// Follows a key file, as Google creates it.
    pub(crate) fn follow(path: PathBuf) -> Renewable<Self> {
        let paths = vec![path.clone()];
        let parse = move |contents: &[Vec<u8>]| Self::parse(&path, &contents[0]);
        Renewable::expect("the key of the Google service account", paths, parse).followed()
    }

    fn parse(path: &Path, json: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct File {
            client_email: String,
            private_key: String,
            token_uri: String,
        }
        let invalid = |reason: &dyn std::fmt::Display| format!("invalid key file {}: {reason}", path.display());
        let file: File = serde_json::from_slice(json).map_err(|error| invalid(&error))?;
        let key = PrivatePkcs8KeyDer::from_pem_slice(file.private_key.as_bytes());
        let key = key.map_err(|_| invalid(&"`private_key` is not a PKCS#8 key in PEM format"))?;
        Ok(Self {
            email: file.client_email,
            token_url: file.token_uri,
            key: SigningKey::rsa(key.secret_pkcs8_der()).map_err(|error| invalid(&error))?,
        })
    }

    /// Creates the request that exchanges a signed JWT for a token. `claim` is `target_audience` for an ID token, and
    /// `scope` for an access token.
    pub(crate) fn exchange(&self, http: &Client, claim: &str, value: &str) -> Result<RequestBuilder, String> {
        let now = abide_clock::time_of_day()
            .duration_since(SystemTime::UNIX_EPOCH)
            .map_err(|error| error.to_string())?
            .as_secs();
        let claims = json!({
            "iss": self.email,
            "aud": self.token_url,
            "iat": now,
            "exp": now + VALID_FOR,
            claim: value,
        });
        let assertion = self
            .key
            .sign(&claims)
            .map_err(|error| format!("cannot sign with the key of the service account: {error}"))?;
        let body = format!("grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer&assertion={assertion}");
        let request = http.post(&self.token_url);
        Ok(request.header("content-type", "application/x-www-form-urlencoded").body(body))
    }
}
