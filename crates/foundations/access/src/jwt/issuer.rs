//! An identity provider, and the tokens that it issues to clients of this cluster. Start at
//! [`Issuer::verify`].

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, crypto};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use crate::identity::now;
use crate::jwt::invalid::InvalidJwt;
use crate::jwt::key_set::{IssuerOutage, KeySet};
use crate::jwt::key_source::{KeyAccess, KeySource, KeySourceError};
use crate::jwt::provider;

/// How much the clocks of the issuer and of this node may differ.
const LEEWAY_MS: u64 = 60_000;

/// Only asymmetric ones. With a symmetric one, the public key would be the secret.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// An identity provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerOptions {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// A value that the claim `aud` must contain.
    pub audience: String,
    /// Where its public keys are.
    pub keys: KeySource,
    /// What is needed to request them.
    pub access: KeyAccess,
}

/// Why an issuer cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("invalid issuer '{issuer}'")]
pub struct IssuerError {
    issuer: String,
    source: KeySourceError,
}

/// An identity provider whose tokens this node accepts.
pub struct Issuer {
    issuer: String,
    audience: String,
    keys: Arc<KeySet>,
}

/// A valid token.
#[derive(Debug, Clone, PartialEq)]
pub struct Verified {
    /// The claim `sub`, or else the id of the client.
    pub subject: String,
    /// When it stops being valid, in milliseconds since the epoch.
    pub expires_at_ms: u64,
    /// The other claims.
    pub claims: Map<String, Value>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a receiver must understand.
    crit: Option<IgnoredAny>,
}

/// The claims that can name the holder of a token. Some providers give programs no `sub`.
const SUBJECT_CLAIMS: [&str; 3] = ["sub", "client_id", "azp"];

/// The issuer that a token names. `None` if it is not a signed JSON Web Token. The token is not verified.
pub fn issuer_of(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Claims {
        iss: String,
    }
    let mut parts = token.split('.');
    let _header = parts.next()?;
    let claims = parts.next()?;
    let _signature = parts.next()?;
    decode_part::<Claims>(claims).map(|claims| claims.iss)
}

fn decode_part<T: DeserializeOwned>(part: &str) -> Option<T> {
    let json = URL_SAFE_NO_PAD.decode(part).ok()?;
    serde_json::from_slice(&json).ok()
}

impl Issuer {
    /// Does not contact the issuer yet.
    ///
    /// # Errors
    /// The keys would be read without TLS.
    pub fn new(options: IssuerOptions) -> Result<Self, IssuerError> {
        provider::install();
        let IssuerOptions { issuer, audience, keys, access } = options;
        match keys.check(&issuer) {
            Ok(()) => Ok(Self { keys: Arc::new(KeySet::new(issuer.clone(), keys, access)), issuer, audience }),
            Err(source) => Err(IssuerError { issuer, source }),
        }
    }

    /// The claim `iss` of its tokens.
    pub fn name(&self) -> &str {
        &self.issuer
    }

    /// Increases when the keys change. Tokens that were valid before must then be verified again.
    pub fn keys_version(&self) -> u64 {
        self.keys.version()
    }

    /// Why the last request for the keys has failed.
    pub(crate) fn outage(&self) -> Option<IssuerOutage> {
        self.keys.outage()
    }

    /// Verifies the signature and the claims of a token. `jsonwebtoken::decode` cannot do this: it rejects header
    /// parameters that are not strings, and reads the clock of the machine.
    ///
    /// # Errors
    /// The token is not valid.
    pub async fn verify(&self, token: &str) -> Result<Verified, InvalidJwt> {
        let (message, signature) = token.rsplit_once('.').ok_or(InvalidJwt::Malformed)?;
        let (header, claims) = message.split_once('.').ok_or(InvalidJwt::Malformed)?;
        let header = decode_part::<Header>(header).filter(|header| header.crit.is_none());
        let header = header.ok_or(InvalidJwt::Malformed)?;
        let algorithm = header.alg.parse().ok();
        let algorithm = algorithm.filter(|algorithm| ALGORITHMS.contains(algorithm));
        let algorithm = algorithm.ok_or(InvalidJwt::Algorithm)?;
        let keys = self.keys.find(header.kid.as_deref(), algorithm).await?;
        let has_signed = |key| {
            let verified = crypto::verify(signature, message.as_bytes(), key, algorithm);
            verified.unwrap_or(false)
        };
        if !keys.iter().any(has_signed) {
            return Err(InvalidJwt::Signature);
        }
        self.check(decode_part(claims).ok_or(InvalidJwt::Malformed)?)
    }

    /// Checks the registered claims of RFC 7519, 4.1.
    fn check(&self, claims: Map<String, Value>) -> Result<Verified, InvalidJwt> {
        let invalid = |claim: &str| InvalidJwt::Claim(claim.to_owned());
        let claim = |name: &str| claims.get(name).unwrap_or(&Value::Null);
        if claim("iss").as_str() != Some(self.issuer.as_str()) {
            return Err(invalid("iss"));
        }
        // A time can have a fraction.
        let expiry = claim("exp").as_f64().ok_or_else(|| invalid("exp"))?;
        let expires_at_ms = millis(expiry).saturating_add(LEEWAY_MS);
        if expires_at_ms <= now() {
            return Err(InvalidJwt::Expired);
        }
        let not_before = match claim("nbf") {
            Value::Null => 0,
            time => millis(time.as_f64().ok_or_else(|| invalid("nbf"))?),
        };
        if now() < not_before.saturating_sub(LEEWAY_MS) {
            return Err(InvalidJwt::TooEarly);
        }
        let is_for_this_cluster = match claim("aud") {
            Value::String(audience) => *audience == self.audience,
            Value::Array(audiences) => audiences.iter().any(|audience| *audience == self.audience),
            _ => return Err(invalid("aud")),
        };
        if !is_for_this_cluster {
            return Err(InvalidJwt::Audience(self.audience.clone()));
        }
        let subject = SUBJECT_CLAIMS.iter().find_map(|name| claim(name).as_str());
        Ok(Verified { subject: subject.ok_or_else(|| invalid("sub"))?.to_owned(), expires_at_ms, claims })
    }
}

/// Converts the time of a claim. Saturates if it is negative or too large.
fn millis(seconds: f64) -> u64 {
    (seconds * 1000.0) as u64
}
