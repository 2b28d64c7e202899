//! Signs requests, so that endpoints can verify that they come from this cluster.
//!
//! A request contains a JWT for its path, signed with an Ed25519 key. Endpoints are configured with
//! the public key. The key file is checked periodically; a new valid key replaces the current one.
//! Start at [`Identity::load`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use abide_access::jwt::SigningKey;
use http::{HeaderMap, HeaderValue};
use parking_lot::RwLock;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Serialize;

/// How often the key file is checked.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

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

/// The current signing key, shared by all clones.
#[derive(Clone)]
pub struct Identity {
    shared: Arc<Shared>,
}

struct Shared {
    path: PathBuf,
    /// How long a signature is valid before and after it was created, to allow for clock skew.
    window: Duration,
    key: RwLock<Arc<Key>>,
}

/// A parsed key.
struct Key {
    /// The content of the file, to detect changes.
    pem: Vec<u8>,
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
        let key = Key::parse(path, read(path)?)?;
        tracing::info!(public_key = key.public_key, "signing requests to services");
        Ok(Self { shared: Arc::new(Shared { path: path.to_owned(), window, key: RwLock::new(Arc::new(key)) }) })
    }

    /// The public key in the format that endpoints are configured with.
    pub fn public_key(&self) -> String {
        self.shared.key.read().public_key.clone()
    }

    /// Reloads the key whenever its file changes. Runs until dropped.
    pub(crate) async fn reload_on_change(self, every: Duration) {
        let mut interval = tokio::time::interval(every);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // Log each invalid content only once.
        let mut rejected = Vec::new();
        loop {
            interval.tick().await;
            match tokio::fs::read(&self.shared.path).await {
                Ok(pem) if pem != self.shared.key.read().pem && pem != rejected => {
                    if let Err(error) = self.replace(pem.clone()) {
                        tracing::warn!(%error, "cannot replace the request identity key");
                        rejected = pem;
                    }
                }
                Ok(_) => {}
                // The file may be in the process of being replaced.
                Err(error) => {
                    tracing::debug!(path = %self.shared.path.display(), %error, "cannot read the request identity key");
                }
            }
        }
    }

    fn replace(&self, pem: Vec<u8>) -> Result<(), IdentityError> {
        let key = Key::parse(&self.shared.path, pem)?;
        tracing::info!(public_key = key.public_key, "replaced the request identity key");
        *self.shared.key.write() = Arc::new(key);
        Ok(())
    }

    /// Signs a request. `path` is relative to the deployment's address; `key` is the key of the
    /// object or workflow.
    pub(crate) fn sign(&self, path: &[&str], key: Option<&str>, headers: &mut HeaderMap) {
        let signer = self.shared.key.read().clone();
        let token = signer.token(path, key, abide_clock::time_of_day(), self.shared.window);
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

fn read(path: &Path) -> Result<Vec<u8>, IdentityError> {
    std::fs::read(path).map_err(|source| IdentityError::Read { path: path.to_owned(), source })
}

impl Key {
    fn parse(path: &Path, pem: Vec<u8>) -> Result<Self, IdentityError> {
        let bad_pem =
            |reason: &dyn std::fmt::Display| IdentityError::Pem { path: path.to_owned(), reason: reason.to_string() };
        let text = abide_input::text::in_utf8(&pem).into_owned();
        let mut keys = PrivatePkcs8KeyDer::pem_slice_iter(&text);
        let der = keys.next().ok_or_else(|| bad_pem(&"no private key found"))?.map_err(|error| bad_pem(&error))?;
        if keys.next().is_some() {
            return Err(bad_pem(&"more than one private key found"));
        }
        let signer = SigningKey::ed25519(der.secret_pkcs8_der())
            .map_err(|error| IdentityError::Key { path: path.to_owned(), reason: error.to_string() })?;
        let public_key = format!("publickeyv1_{}", bs58::encode(signer.public_key()).into_string());
        Ok(Self { signer: signer.with_id(public_key.clone()), public_key, pem })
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
        Key::parse(Path::new("k"), pem(number).into_bytes()).unwrap()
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
        let parse = |pem: &str| Key::parse(Path::new("k"), pem.as_bytes().to_vec()).err().unwrap();
        assert!(matches!(parse("nothing"), IdentityError::Pem { .. }));
        let two = pem(1) + &pem(2);
        assert!(matches!(parse(&two), IdentityError::Pem { .. }));
        let short = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        assert!(matches!(parse(short), IdentityError::Key { .. }));
        assert!(matches!(Identity::load(Path::new("/no/such/file"), Duration::ZERO), Err(IdentityError::Read { .. })));
    }

    #[tokio::test]
    async fn a_new_key_replaces_the_current_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        std::fs::write(&path, pem(1)).unwrap();
        let identity = Identity::load(&path, Duration::from_secs(60)).unwrap();
        let first = identity.public_key();
        let every = Duration::from_millis(2);
        let reloader = tokio::spawn(identity.clone().reload_on_change(every));
        std::fs::write(&path, "half a ke").unwrap();
        tokio::time::sleep(every * 10).await;
        assert_eq!(identity.public_key(), first);
        std::fs::write(&path, pem(2)).unwrap();
        while identity.public_key() == first {
            tokio::time::sleep(every).await;
        }
        assert_eq!(identity.public_key(), key(2).public_key);
        reloader.abort();
    }
}
