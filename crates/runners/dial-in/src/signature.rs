//! Signs the requests on tunnels, and checks those signatures. The clients of the SDKs reject unsigned requests.
//!
//! A signature is a JWT for the path of a request. Ed25519 costs about as much as the rest of a small attempt, so both
//! ends keep the last token of each path. Start at [`Signer::sign`] and [`Verifier::accepts`].

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use abide_access::jwt::SigningKey;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

const SCHEME: HeaderName = HeaderName::from_static("x-restate-signature-scheme");
const TOKEN: HeaderName = HeaderName::from_static("x-restate-jwt-v1");
const KEY_PREFIX: &str = "publickeyv1_";
/// The bytes before the seed in the PKCS#8 form of an Ed25519 key (RFC 8410, section 7).
const PKCS8_HEAD: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
/// The seconds for which a token is used.
const USED_FOR: u64 = 30;
/// The seconds for which it is valid before and after its creation. The clock of a runner can be wrong by nearly that.
const VALID_FOR: u64 = 300;
/// With more paths, all tokens are forgotten.
const PATHS_MAX: usize = 4096;

#[derive(Serialize, Deserialize)]
struct Claims {
    aud: String,
    exp: u64,
    iat: u64,
    nbf: u64,
}

/// The last token of each path, and the time until which it serves.
#[derive(Default)]
struct Recent(Mutex<BTreeMap<String, (HeaderValue, u64)>>);

impl Recent {
    fn get(&self, path: &str, now: u64) -> Option<HeaderValue> {
        // The lower bound discards the tokens of a clock that was ahead.
        let tokens = self.0.lock();
        tokens.get(path).filter(|(_, until)| (now + 1..=now + USED_FOR).contains(until)).map(|(token, _)| token.clone())
    }

    fn put(&self, path: &str, token: HeaderValue, until: u64) {
        let mut tokens = self.0.lock();
        if tokens.len() >= PATHS_MAX {
            tokens.clear();
        }
        tokens.insert(path.to_owned(), (token, until));
    }
}

/// The private key of a cluster.
pub struct Signer {
    key: SigningKey,
    public_key: String,
    recent: Recent,
}

impl Signer {
    /// Derives the key from a secret that all nodes share. Clients accept only one key, so it never changes.
    pub fn derived_from(secret: &[u8]) -> Self {
        let seed = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret), b"abide dial-in");
        let key = SigningKey::ed25519(&[&PKCS8_HEAD, seed.as_ref()].concat()).expect("any 32 bytes are a seed");
        let public_key = format!("{KEY_PREFIX}{}", bs58::encode(key.public_key()).into_string());
        Self { key: key.with_id(public_key.clone()), public_key, recent: Recent::default() }
    }

    /// The public key in the format that clients are configured with.
    pub fn public_key(&self) -> &str {
        &self.public_key
    }

    /// Replaces the signature of a request for `path`.
    pub(crate) fn sign(&self, path: &str, headers: &mut HeaderMap) {
        let now = seconds();
        let token = self.recent.get(path, now).unwrap_or_else(|| {
            let claims =
                Claims { aud: path.to_owned(), exp: now + VALID_FOR, iat: now, nbf: now.saturating_sub(VALID_FOR) };
            let token = self.key.sign(&claims).expect("a valid Ed25519 key signs any message");
            let token = HeaderValue::try_from(token).expect("base64 and dots are visible ASCII");
            self.recent.put(path, token.clone(), now + USED_FOR);
            token
        });
        headers.insert(SCHEME, HeaderValue::from_static("v1"));
        headers.insert(TOKEN, token);
    }
}

/// The public key of a cluster.
pub(crate) struct Verifier {
    key: UnparsedPublicKey<Vec<u8>>,
    recent: Recent,
}

impl Verifier {
    /// A malformed key accepts nothing, like a wrong one.
    pub(crate) fn new(public_key: &str) -> Self {
        let bytes = bs58::decode(public_key.trim_start_matches(KEY_PREFIX)).into_vec().unwrap_or_default();
        Self { key: UnparsedPublicKey::new(&ED25519, bytes), recent: Recent::default() }
    }

    /// Whether a request for `path` has a valid signature.
    pub(crate) fn accepts(&self, path: &str, headers: &HeaderMap) -> bool {
        let now = seconds();
        let Some(token) = headers.get(TOKEN) else {
            return false;
        };
        if self.recent.get(path, now).is_some_and(|known| known == token) {
            return true;
        }
        let claims = self.claims(token).filter(|claims| claims.aud == path && (claims.nbf..claims.exp).contains(&now));
        claims.inspect(|claims| self.recent.put(path, token.clone(), claims.exp.min(now + USED_FOR))).is_some()
    }

    fn claims(&self, token: &HeaderValue) -> Option<Claims> {
        let (signed, signature) = token.to_str().ok()?.rsplit_once('.')?;
        self.key.verify(signed.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()?).ok()
    }
}

fn seconds() -> u64 {
    abide_clock::time_of_day().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests {
    use abide_clock::simulated::{self, HostClock, Simulated};

    use super::*;

    #[test]
    fn a_signature_holds_for_its_key_its_path_and_a_few_minutes() {
        let _clock = Simulated::begin();
        let signer = Signer::derived_from(b"secret");
        let mut headers = HeaderMap::new();
        let verifier = Verifier::new(Signer::derived_from(b"secret").public_key());
        assert!(!verifier.accepts("/invoke/A/a", &headers));
        signer.sign("/invoke/A/a", &mut headers);
        assert!(verifier.accepts("/invoke/A/a", &headers) && !verifier.accepts("/invoke/A/b", &headers));
        for key in [Signer::derived_from(b"other").public_key(), "publickeyv1_0", ""] {
            assert!(!Verifier::new(key).accepts("/invoke/A/a", &headers), "{key}");
        }
        for (minutes, is_valid) in [(4, true), (6, false), (-4, true), (-6, false)] {
            simulated::set_host(HostClock { skew_ms: minutes * 60_000, ..HostClock::default() });
            assert_eq!(verifier.accepts("/invoke/A/a", &headers), is_valid, "{minutes}");
        }
    }
}
