//! The tokens of a cluster, as the metadata stores them. Start at [`Tokens`].

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::{HeaderMap, header};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};

use crate::grant::Grant;

/// Distinguishes tokens of Abide from those that are meant for handlers.
const PREFIX: &str = "abide_";
const SECRET_BYTES: usize = 32;

/// A token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Unique among the tokens of the cluster.
    pub name: String,
    /// Its grants. The field is older than grants with limits. Unknown ones of later versions allow nothing.
    pub roles: Vec<String>,
    /// The hash of the secret, in hexadecimal.
    pub sha256: String,
    /// Milliseconds since the epoch.
    pub created_at_ms: u64,
    /// Milliseconds since the epoch. `None` means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
}

/// All tokens of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tokens {
    /// In the order of their creation.
    pub tokens: Vec<Token>,
}

/// Why a token was not created or revoked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokensError {
    /// The name is in use.
    #[error("the token '{0}' already exists")]
    Exists(String),
    /// The name is unknown.
    #[error("the token '{0}' does not exist")]
    NotFound(String),
    /// The system has no random numbers.
    #[error("cannot generate a random token")]
    NoRandomness,
}

impl Tokens {
    /// Parses the document of the metadata. An empty one contains no tokens.
    ///
    /// # Errors
    /// The document is malformed.
    pub fn from_json(document: &[u8]) -> Result<Self, serde_json::Error> {
        match document {
            [] => Ok(Self::default()),
            document => serde_json::from_slice(document),
        }
    }

    /// The document for the metadata.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Adds a token and returns its secret, which is not stored.
    ///
    /// # Errors
    /// The name is in use.
    pub fn create<G: Into<Grant>>(
        &mut self,
        name: &str,
        grants: impl IntoIterator<Item = G>,
        created_at_ms: u64,
        expires_at_ms: Option<u64>,
    ) -> Result<String, TokensError> {
        if self.tokens.iter().any(|token| token.name == name) {
            return Err(TokensError::Exists(name.to_owned()));
        }
        let mut random = [0; SECRET_BYTES];
        let filled = SystemRandom::new().fill(&mut random);
        filled.map_err(|_| TokensError::NoRandomness)?;
        let secret = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
        self.tokens.push(Token {
            name: name.to_owned(),
            roles: grants.into_iter().map(|grant| grant.into().to_string()).collect(),
            sha256: hex::encode(hash(&secret)),
            created_at_ms,
            expires_at_ms,
        });
        Ok(secret)
    }

    /// Removes a token.
    ///
    /// # Errors
    /// The token does not exist.
    pub fn revoke(&mut self, name: &str) -> Result<(), TokensError> {
        let count = self.tokens.len();
        self.tokens.retain(|token| token.name != name);
        if self.tokens.len() == count { Err(TokensError::NotFound(name.to_owned())) } else { Ok(()) }
    }
}

/// The hash of a secret.
pub(crate) type Hash = [u8; 32];

/// Secrets are random, so that a fast hash is sufficient.
pub(crate) fn hash(secret: &str) -> Hash {
    let mut hash = Hash::default();
    hash.copy_from_slice(digest(&SHA256, secret.as_bytes()).as_ref());
    hash
}

pub(crate) fn parse_hash(digits: &str) -> Option<Hash> {
    let mut hash = Hash::default();
    hex::decode_to_slice(digits, &mut hash).ok()?;
    Some(hash)
}

/// The credentials in the headers of a request: a bearer token, or the password that a browser asks for. They
/// can be meant for a handler.
pub(crate) fn credentials_in(headers: &HeaderMap) -> Option<Cow<'_, str>> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credentials) = value.split_once(' ').unwrap_or(("", value));
    // With a forgotten or wrong scheme, the token would otherwise reach a handler.
    if scheme.eq_ignore_ascii_case("bearer") || is_token(abide_input::text::token(credentials)) {
        Some(Cow::Borrowed(abide_input::text::token(credentials)))
    } else if scheme.eq_ignore_ascii_case("basic") {
        let decoded = STANDARD.decode(credentials.trim()).ok()?;
        let decoded = String::from_utf8(decoded).ok()?;
        Some(Cow::Owned(decoded.split_once(':')?.1.to_owned()))
    } else {
        None
    }
}

/// Whether credentials are a token of the cluster.
pub(crate) fn is_token(credentials: &str) -> bool {
    credentials.starts_with(PREFIX)
}
