//! Signs requests, so that endpoints can verify that they come from this cluster.
//!
//! A request contains a JWT for its path, signed with an Ed25519 key. Endpoints are configured with
//! the public key. A new valid key in the file replaces the current one.
//! Start at [`Identity::load`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use abide_access::jwt::SigningKey;
use abide_renewal::{Renewable, Unreadable};
use http::{HeaderMap, HeaderValue};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Serialize;

/// Why the signing key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file cannot be read.
    #[error("cannot read the request identity key {path}: {source}")]
    Read {
        /// The path of the key file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The file does not contain exactly one private key.
    #[error("invalid key file {path}: expected one private key in PKCS#8 PEM format: {reason}")]
    Pem {
        /// The path of the key file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The key is not an Ed25519 key.
    #[error("invalid key file {path}: expected an Ed25519 key: {reason}")]
    Key {
        /// The path of the key file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

impl From<Unreadable> for IdentityError {
    fn from(Unreadable { path, source }: Unreadable) -> Self {
        Self::Read { path, source }
    }
}

/// The current signing key, shared by all clones.
#[derive(Clone)]
pub struct Identity {
    /// How long a signature is valid before and after it was created, to allow for clock skew.
    window: Duration,
    key: Renewable<Key>,
}

/// A parsed key.
struct Key {
    signer: SigningKey,
    public_key: String,
}

#[derive(Serialize)]
struct Claims<'a> {
    aud: String,
    exp: u64,
    iat: u64,
    nbf: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    sub: Option<&'a str>,
}

impl Identity {
    /// Loads the key.
    ///
    /// # Errors
    /// The file cannot be read or contains no valid key.
    pub fn load(path: &Path, window: Duration) -> Result<Self, IdentityError> {
        let named = path.to_owned();
        let parse = move |contents: &[Vec<u8>]| {
            let key = Key::parse(&named, &contents[0])?;
            tracing::info!(public_key = key.public_key, "signing requests to services");
            Ok::<_, IdentityError>(key)
        };
        let key = Renewable::load("the signing key", vec![path.to_owned()], parse)?;
        Ok(Self { window, key: key.followed() })
    }

    /// The public key in the format that endpoints are configured with.
    pub fn public_key(&self) -> String {
        self.key().public_key.clone()
    }

    fn key(&self) -> Arc<Key> {
        self.key.get().expect("the file was usable")
    }

    /// Signs a request. `path` is relative to the deployment's address; `key` is the key of the
    /// object or workflow.
    pub(crate) fn sign(&self, path: &[&str], key: Option<&str>, headers: &mut HeaderMap) {
        let token = self.key().token(path, key, abide_clock::time_of_day(), self.window);
        headers.insert("x-restate-signature-scheme", HeaderValue::from_static("v1"));
        headers.insert(
            "x-restate-jwt-v1",
            HeaderValue::from_maybe_shared(bytes::Bytes::from(token)).expect("base64 and dots are visible ASCII"),
        );
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Identity").field(&self.public_key()).finish()
    }
}

impl Key {
    fn parse(path: &Path, pem: &[u8]) -> Result<Self, IdentityError> {
        let bad_pem =
            |reason: &dyn std::fmt::Display| IdentityError::Pem { path: path.to_owned(), reason: reason.to_string() };
        let mut keys = PrivatePkcs8KeyDer::pem_slice_iter(pem);
        let der = keys.next().ok_or_else(|| bad_pem(&"no private key found"))?.map_err(|error| bad_pem(&error))?;
        if keys.next().is_some() {
            return Err(bad_pem(&"more than one private key found"));
        }
        let signer = SigningKey::ed25519(der.secret_pkcs8_der())
            .map_err(|error| IdentityError::Key { path: path.to_owned(), reason: error.to_string() })?;
        let public_key = format!("publickeyv1_{}", bs58::encode(signer.public_key()).into_string());
        Ok(Self { signer: signer.with_id(public_key.clone()), public_key })
    }

    fn token(&self, path: &[&str], key: Option<&str>, now: SystemTime, window: Duration) -> String {
        let now = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let window = window.as_secs();
        let claims = Claims {
            aud: path.iter().flat_map(|segment| ["/", segment]).collect(),
            exp: now.saturating_add(window),
            iat: now,
            nbf: now.saturating_sub(window),
            sub: key,
        };
        let token = self.signer.sign(&claims);
        token.expect("a valid Ed25519 key signs any message")
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::prelude::BASE64_URL_SAFE_NO_PAD;
    use ring::signature::{ED25519, UnparsedPublicKey};

    /// A key of 32 equal bytes, in the format of `openssl genpkey -algorithm ed25519`.
    pub(crate) fn pem(number: u8) -> String {
        let mut der =
            vec![0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
        der.extend([number; 32]);
        let body = base64::prelude::BASE64_STANDARD.encode(der);
        format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n")
    }

    fn key(number: u8) -> Key {
        Key::parse(Path::new("k"), pem(number).as_bytes()).unwrap()
    }

    #[test]
    fn tokens_contain_their_audience_and_verify() {
        let key = key(7);
        let now = UNIX_EPOCH + Duration::from_secs(1_000_000);
        let token = key.token(&["invoke", "Counter", "add"], Some("k\"1"), now, Duration::from_secs(60));
        let parts: Vec<_> = token.split('.').collect();
        let text = |part: &str| String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap();
        assert_eq!(text(parts[0]), format!(r#"{{"typ":"JWT","alg":"EdDSA","kid":"{}"}}"#, key.public_key));
        assert_eq!(
            text(parts[1]),
            r#"{"aud":"/invoke/Counter/add","exp":1000060,"iat":1000000,"nbf":999940,"sub":"k\"1"}"#
        );
        let signed = token.rsplit_once('.').unwrap().0;
        UnparsedPublicKey::new(&ED25519, key.signer.public_key())
            .verify(signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(parts[2]).unwrap())
            .unwrap();
    }

    #[test]
    fn a_plain_service_has_no_subject() {
        let token = key(7).token(&["discover"], None, UNIX_EPOCH, Duration::from_secs(60));
        let claims = token.split('.').nth(1).unwrap();
        let claims = BASE64_URL_SAFE_NO_PAD.decode(claims).unwrap();
        assert_eq!(claims, br#"{"aud":"/discover","exp":60,"iat":0,"nbf":0}"#);
    }

    #[test]
    fn invalid_key_files_are_rejected() {
        let parse = |pem: &str| Key::parse(Path::new("k"), pem.as_bytes()).err().unwrap();
        assert!(matches!(parse("nothing"), IdentityError::Pem { .. }));
        let two = pem(1) + &pem(2);
        assert!(matches!(parse(&two), IdentityError::Pem { .. }));
        let short = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        assert!(matches!(parse(short), IdentityError::Key { .. }));
        assert!(matches!(Identity::load(Path::new("/no/such/file"), Duration::ZERO), Err(IdentityError::Read { .. })));
    }

    #[test]
    fn a_new_key_replaces_the_current_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        std::fs::write(&path, pem(1)).unwrap();
        let identity = Identity::load(&path, Duration::from_secs(60)).unwrap();
        let after = |content: &str| {
            std::fs::write(&path, content).unwrap();
            identity.key.renew();
            identity.public_key()
        };
        assert_eq!(after("half a ke"), key(1).public_key);
        assert_eq!(after(&pem(2)), key(2).public_key);
    }
}
