//! The public keys of an issuer, as this node knows them.
//!
//! They are read when a token needs an unknown key, and again after some time, so that removed keys
//! stop working. If the issuer does not respond, the known ones remain. Start at [`KeySet::find`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{Instant, now};
use abide_types::error_chain;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;

use crate::jwt::invalid::InvalidJwt;
use crate::jwt::key_source::{AccessFiles, KeyAccess, KeySource, KeySourceError};

/// After this time, the keys are read again. Tokens with a removed key work for so long.
const RENEW_AFTER: Duration = Duration::from_secs(10 * 60);
/// Minimum time between requests to the issuer. Otherwise tokens with invented keys would flood it.
const PAUSE: Duration = Duration::from_secs(10);
/// Maximum number of keys that are tried for a token without a key ID.
const CANDIDATES_MAX: usize = 4;

/// A node has failed to read the keys of an issuer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerOutage {
    /// The name of the issuer.
    pub issuer: String,
    /// The error of the last request.
    pub reason: String,
    /// Whether the node has keys from an earlier request. Otherwise it refuses all tokens of the issuer.
    pub has_keys: bool,
}

/// The public keys of an issuer.
pub(crate) struct KeySet {
    issuer: String,
    source: KeySource,
    access: AccessFiles,
    known: RwLock<Known>,
    /// When the keys were last requested. Locked during a request.
    requested_at: Mutex<Option<Instant>>,
}

#[derive(Clone, Default)]
struct Known {
    /// `None` before the issuer has responded.
    read_at: Option<Instant>,
    document: Vec<u8>,
    keys: Arc<Vec<PublicKey>>,
    /// Increases when the keys change.
    version: u64,
    /// Why the last request has failed.
    failure: Option<String>,
}

struct PublicKey {
    id: Option<String>,
    algorithm: Option<String>,
    key: DecodingKey,
}

impl KeySet {
    pub(crate) fn new(issuer: String, source: KeySource, access: KeyAccess) -> Self {
        let access = AccessFiles::follow(&issuer, access);
        Self { issuer, source, access, known: RwLock::default(), requested_at: Mutex::default() }
    }

    /// The keys that can have signed a token. Reads them if none is known.
    pub(crate) async fn find(
        self: &Arc<Self>,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<Vec<DecodingKey>, InvalidJwt> {
        let found = self.find_known(id, algorithm);
        if found.is_ok() {
            return found;
        }
        // Not aborted if the client disconnects, because others wait for the same keys.
        let _ = tokio::spawn(Arc::clone(self).renew()).await;
        self.find_known(id, algorithm)
    }

    fn find_known(&self, id: Option<&str>, algorithm: Algorithm) -> Result<Vec<DecodingKey>, InvalidJwt> {
        let known = self.known.read();
        if known.read_at.is_none() {
            return Err(InvalidJwt::NoKeys);
        }
        let fits = |key: &&PublicKey| {
            key.key.family() == algorithm.family()
                && (id.is_none() || key.id.as_deref() == id)
                && key.algorithm.as_ref().is_none_or(|name| name.parse::<Algorithm>() == Ok(algorithm))
        };
        let keys = known.keys.iter().filter(fits).take(CANDIDATES_MAX);
        let keys: Vec<_> = keys.map(|key| key.key.clone()).collect();
        if keys.is_empty() { Err(InvalidJwt::UnknownKey) } else { Ok(keys) }
    }

    /// Increases when the keys change. Reads old ones again in the background.
    pub(crate) fn version(self: &Arc<Self>) -> u64 {
        let (version, read_at) = {
            let known = self.known.read();
            (known.version, known.read_at)
        };
        if read_at.is_none_or(|at| now() - at > RENEW_AFTER) {
            self.renew_in_background();
        }
        version
    }

    /// Why the last request has failed. Repeats that request, so that an outage ends even if no token arrives.
    pub(crate) fn outage(self: &Arc<Self>) -> Option<IssuerOutage> {
        let Known { failure, read_at, .. } = &*self.known.read();
        let reason = failure.clone()?;
        self.renew_in_background();
        Some(IssuerOutage { issuer: self.issuer.clone(), reason, has_keys: read_at.is_some() })
    }

    fn renew_in_background(self: &Arc<Self>) {
        if self.requested_at.try_lock().is_ok_and(|at| is_over(*at)) {
            tokio::spawn(Arc::clone(self).renew());
        }
    }

    /// Reads the keys, unless this was done a moment ago.
    async fn renew(self: Arc<Self>) {
        let mut requested_at = self.requested_at.lock().await;
        if !is_over(*requested_at) {
            return;
        }
        *requested_at = Some(now());
        let read = self.source.read(&self.issuer, &self.access).await;
        match read.and_then(|document| Ok((parse(&document, &self.issuer)?, document))) {
            Ok((keys, document)) => self.replace(keys, document),
            Err(error) => {
                let failure = error_chain(&error);
                tracing::warn!(issuer = self.issuer, error = failure, "cannot read the keys of an issuer");
                self.known.write().failure = Some(failure);
            }
        }
    }

    fn replace(&self, keys: Vec<PublicKey>, document: Vec<u8>) {
        let mut known = self.known.write();
        known.read_at = Some(now());
        known.failure = None;
        if known.document != document {
            known.version += 1;
            known.keys = Arc::new(keys);
            known.document = document;
        }
    }
}

/// Whether the pause after a request is over.
fn is_over(requested_at: Option<Instant>) -> bool {
    requested_at.is_none_or(|at| now() - at >= PAUSE)
}

/// The keys of a set with which signatures can be verified. Others are ignored, because a set can
/// contain keys for other purposes, and types that are newer than this server. The log names the latter.
fn parse(document: &[u8], issuer: &str) -> Result<Vec<PublicKey>, KeySourceError> {
    #[derive(Deserialize)]
    struct Document {
        keys: Vec<Value>,
    }
    let document: Document = serde_json::from_slice(document)
        .map_err(|error| KeySourceError::Format(format!("the keys of {issuer}"), error))?;
    let mut keys = Vec::new();
    for (index, key) in document.keys.iter().enumerate() {
        if key.get("use").is_some_and(|purpose| !purpose.is_null() && purpose != "sig") {
            continue;
        }
        match public_key(key) {
            Some(key) => keys.push(key),
            None => {
                tracing::warn!(issuer, position = index + 1, "ignoring a key that is invalid or of an unknown type")
            }
        }
    }
    Ok(keys)
}

fn public_key(key: &Value) -> Option<PublicKey> {
    let algorithm = key.get("alg").and_then(Value::as_str).map(str::to_owned);
    let key = Jwk::deserialize(key).ok()?;
    Some(PublicKey { key: DecodingKey::from_jwk(&key).ok()?, id: key.common.key_id, algorithm })
}
