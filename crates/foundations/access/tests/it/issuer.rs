//! Tokens of a small identity provider, with real keys and signatures.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use abide_access::jwt::{InvalidJwt, Issuer, IssuerOptions, KeyAccess, KeySource, issuer_of};
use abide_clock::simulated::{self, Simulated};
use axum::routing::get;
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
    RsaPublicKeyComponents,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Only for these tests: `ring` cannot generate RSA keys.
const RSA_KEY: &[u8] = include_bytes!("rsa.pkcs8");
const HOUR: i64 = 3600;

enum Key {
    Rsa(RsaKeyPair),
    EllipticCurve(EcdsaKeyPair),
    Edwards(Ed25519KeyPair),
}

impl Key {
    fn rsa() -> Self {
        Self::Rsa(RsaKeyPair::from_pkcs8(RSA_KEY).unwrap())
    }

    fn elliptic_curve() -> Self {
        let kind = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
        Self::EllipticCurve(EcdsaKeyPair::from_pkcs8(kind, key.as_ref(), &random).unwrap())
    }

    fn edwards() -> Self {
        let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        Self::Edwards(Ed25519KeyPair::from_pkcs8(key.as_ref()).unwrap())
    }

    const fn algorithm(&self) -> &'static str {
        match self {
            Self::Rsa(_) => "RS256",
            Self::EllipticCurve(_) => "ES256",
            Self::Edwards(_) => "EdDSA",
        }
    }

    fn public(&self, id: &str) -> Value {
        match self {
            Self::Rsa(key) => {
                let RsaPublicKeyComponents { n, e } = RsaPublicKeyComponents::<Vec<u8>>::from(key.public());
                json!({"kid": id, "kty": "RSA", "use": "sig", "n": encode(n), "e": encode(e)})
            }
            Self::EllipticCurve(key) => {
                let (x, y) = key.public_key().as_ref()[1..].split_at(32);
                json!({"kid": id, "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y)})
            }
            Self::Edwards(key) => {
                let x = encode(key.public_key().as_ref());
                json!({"kid": id, "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "x": x})
            }
        }
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let bytes = message.as_bytes();
        let random = SystemRandom::new();
        let signature = match self {
            Self::Rsa(key) => {
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(&RSA_PKCS1_SHA256, &random, bytes, &mut signature).unwrap();
                signature
            }
            Self::EllipticCurve(key) => key.sign(&random, bytes).unwrap().as_ref().to_vec(),
            Self::Edwards(key) => key.sign(bytes).as_ref().to_vec(),
        };
        format!("{message}.{}", encode(&signature))
    }

    fn token(&self, id: &str, claims: &Value) -> String {
        self.sign(&json!({"alg": self.algorithm(), "kid": id}), claims)
    }
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// A time relative to now, in seconds since the epoch.
fn at(offset: i64) -> i64 {
    let now = abide_clock::time_of_day().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(now.as_secs()).unwrap() + offset
}

/// An identity provider that publishes `keys` at a local port.
struct Provider {
    url: String,
    keys: Arc<Mutex<Value>>,
    requests: Arc<AtomicU32>,
}

impl Provider {
    async fn start(keys: &[Value]) -> Self {
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let configuration = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
        let keys = Arc::new(Mutex::new(json!({ "keys": keys })));
        let requests = Arc::new(AtomicU32::new(0));
        let published = Arc::clone(&keys);
        let counted = Arc::clone(&requests);
        let router =
            Router::new().route("/.well-known/openid-configuration", get(async move || Json(configuration))).route(
                "/keys",
                get(async move || {
                    counted.fetch_add(1, Ordering::Relaxed);
                    Json(published.lock().unwrap().clone())
                }),
            );
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { url, keys, requests }
    }

    fn publish(&self, keys: &[Value]) {
        *self.keys.lock().unwrap() = json!({ "keys": keys });
    }

    fn issuer(&self, keys: KeySource) -> Issuer {
        let options =
            IssuerOptions { issuer: self.url.clone(), audience: "abide".to_owned(), keys, access: Default::default() };
        Issuer::new(options).unwrap()
    }

    /// The claims of a valid token, with some of them changed.
    fn claims(&self, changes: Value) -> Value {
        let mut claims = json!({
            "iss": self.url, "aud": ["shop", "abide"], "sub": "alice", "exp": at(HOUR), "nbf": at(0),
            "grants": ["viewer"],
        });
        let changes = changes.as_object().unwrap().clone();
        claims.as_object_mut().unwrap().extend(changes);
        claims
    }
}

/// Lets time pass without waiting.
async fn advance(by: Duration) {
    let waiting = tokio::spawn(abide_clock::sleep(by));
    tokio::task::yield_now().await;
    simulated::advance();
    waiting.await.unwrap();
}

#[tokio::test]
async fn tokens_with_asymmetric_signatures_are_accepted() {
    let keys = [Key::rsa(), Key::elliptic_curve(), Key::edwards()];
    let published = keys.iter().map(|key| key.public(key.algorithm()));
    let mut published: Vec<_> = published.collect();
    published.push(json!({"kty": "newer than this server"}));
    let provider = Provider::start(&published).await;
    let issuer = provider.issuer(KeySource::Discovery);
    for key in &keys {
        let claims = provider.claims(json!({}));
        let token = key.token(key.algorithm(), &claims);
        assert_eq!(issuer_of(&token).as_deref(), Some(issuer.name()));
        let verified = issuer.verify(&token).await.unwrap();
        assert_eq!(verified.subject, "alice");
        assert_eq!(verified.claims["grants"], json!(["viewer"]));
        // Without the ID of its key.
        let token = key.sign(&json!({"alg": key.algorithm()}), &claims);
        assert!(issuer.verify(&token).await.is_ok());
        // Unknown parameters are ignored, whatever their type (RFC 7515, 4).
        let header = json!({"alg": key.algorithm(), "ver": 2, "tags": ["a"], "more": {"b": null}});
        assert!(issuer.verify(&key.sign(&header, &claims)).await.is_ok());
    }
    assert_eq!(provider.requests.load(Ordering::Relaxed), 1);
}

/// Serves `keys` with TLS to those who have the token `secret`. Returns the URL and the certificate.
async fn start_private_provider(keys: Value) -> (String, String) {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = own.signing_key.serialize_der().try_into().unwrap();
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let provider = rustls::crypto::ring::default_provider();
    let config = rustls::ServerConfig::builder_with_provider(provider.into());
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/keys", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            let response = if head.contains("authorization: Bearer secret\r\n") {
                format!("HTTP/1.0 200 OK\r\n\r\n{keys}")
            } else {
                "HTTP/1.0 401 Unauthorized\r\n\r\n".to_owned()
            };
            stream.write_all(response.as_bytes()).await.unwrap();
            let _ = stream.shutdown().await;
        }
    });
    (url, own.cert.pem())
}

#[tokio::test]
async fn keys_are_requested_with_the_authority_and_the_token_of_the_issuer() {
    let key = Key::edwards();
    let provider = Provider::start(&[]).await;
    let (url, certificate) = start_private_provider(json!({"keys": [key.public("k")]})).await;
    let folder = tempfile::tempdir().unwrap();
    let authority = folder.path().join("ca.crt");
    let token = folder.path().join("token");
    std::fs::write(&authority, format!("\u{feff}{certificate}")).unwrap();
    std::fs::write(&token, "secret\n").unwrap();
    for (has_authority, has_token) in [(true, true), (true, false), (false, true)] {
        let options = IssuerOptions {
            issuer: provider.url.clone(),
            audience: "abide".to_owned(),
            keys: KeySource::Url(url.clone()),
            access: KeyAccess {
                authority_file: has_authority.then(|| authority.clone()),
                token_file: has_token.then(|| token.clone()),
            },
        };
        let issuer = Issuer::new(options).unwrap();
        let verified = issuer.verify(&key.token("k", &provider.claims(json!({})))).await;
        let expected = (!has_authority || !has_token).then_some(InvalidJwt::NoKeys);
        assert_eq!(verified.err(), expected, "{has_authority} {has_token}");
    }
}

#[tokio::test]
async fn invalid_tokens_are_rejected_with_the_reason() {
    let key = Key::edwards();
    let provider = Provider::start(&[key.public("k")]).await;
    let issuer = provider.issuer(KeySource::Url(format!("{}/keys", provider.url)));
    let audience = || InvalidJwt::Audience("abide".to_owned());
    let claim = |name: &str| InvalidJwt::Claim(name.to_owned());
    for (changes, expected) in [
        (json!({"exp": at(-30)}), None),
        (json!({"exp": at(-90)}), Some(InvalidJwt::Expired)),
        // The clock of the provider is an hour behind, or an hour ahead.
        (json!({"nbf": at(-2 * HOUR), "exp": at(-HOUR)}), Some(InvalidJwt::Expired)),
        (json!({"nbf": at(HOUR), "exp": at(2 * HOUR)}), Some(InvalidJwt::TooEarly)),
        (json!({"nbf": at(30), "exp": 1e30, "aud": "abide"}), None),
        (json!({"nbf": "now"}), Some(claim("nbf"))),
        (json!({"exp": -1}), Some(InvalidJwt::Expired)),
        (json!({"aud": ["shop"]}), Some(audience())),
        (json!({"aud": "shop"}), Some(audience())),
        (json!({"aud": null}), Some(claim("aud"))),
        (json!({"exp": null}), Some(claim("exp"))),
        (json!({"sub": null}), Some(claim("sub"))),
        (json!({"sub": null, "client_id": "billing"}), None),
        (json!({"sub": null, "azp": "billing"}), None),
        (json!({"iss": "https://evil.example.com"}), Some(claim("iss"))),
    ] {
        let token = key.token("k", &provider.claims(changes.clone()));
        assert_eq!(issuer.verify(&token).await.err(), expected, "{changes}");
    }
    let claims = provider.claims(json!({}));
    let valid = key.token("k", &claims);
    let (message, signature) = valid.rsplit_once('.').unwrap();
    let other = Key::edwards().token("k", &claims);
    let unsigned = |header: Value| key.sign(&header, &claims);
    for (token, expected) in [
        (other, InvalidJwt::Signature),
        (format!("{message}."), InvalidJwt::Signature),
        (unsigned(json!({"alg": "none"})), InvalidJwt::Algorithm),
        // With the public key as the secret, this signature would be valid.
        (unsigned(json!({"alg": "HS256", "kid": "k"})), InvalidJwt::Algorithm),
        (unsigned(json!({"alg": "ES256", "kid": "k"})), InvalidJwt::UnknownKey),
        (unsigned(json!({"alg": "EdDSA", "crit": ["b64"]})), InvalidJwt::Malformed),
        (format!("x.{signature}"), InvalidJwt::Malformed),
    ] {
        let error = issuer.verify(&token).await.unwrap_err();
        assert_eq!(error, expected);
        assert!(!error.to_string().contains("alice"));
    }
}

#[tokio::test]
async fn tokens_expire_by_the_clock_of_the_cluster() {
    let _clock = Simulated::begin();
    let folder = tempfile::tempdir().unwrap();
    let key = Key::edwards();
    let path = folder.path().join("keys.json");
    std::fs::write(&path, json!({"keys": [key.public("k")]}).to_string()).unwrap();
    let provider = Provider::start(&[]).await;
    let issuer = provider.issuer(KeySource::File(path));
    let token = key.token("k", &provider.claims(json!({})));
    assert!(issuer.verify(&token).await.is_ok());
    advance(Duration::from_secs(7200)).await;
    assert_eq!(issuer.verify(&token).await, Err(InvalidJwt::Expired));
}

#[tokio::test]
async fn new_keys_are_found_and_removed_ones_stop_working() {
    let _clock = Simulated::begin();
    let old = Key::edwards();
    let new = Key::elliptic_curve();
    let provider = Provider::start(&[old.public("old")]).await;
    let issuer = provider.issuer(KeySource::Discovery);
    let claims = provider.claims(json!({}));
    let with_old = old.token("old", &claims);
    let with_new = new.token("new", &claims);
    assert!(issuer.verify(&with_old).await.is_ok());
    let version = issuer.keys_version();

    provider.publish(&[new.public("new")]);
    // The keys were read a moment ago.
    for _ in 0..3 {
        let verified = issuer.verify(&with_new).await;
        assert_eq!(verified.unwrap_err(), InvalidJwt::UnknownKey);
    }
    assert_eq!(provider.requests.load(Ordering::Relaxed), 1);
    advance(Duration::from_secs(11)).await;
    assert!(issuer.verify(&with_new).await.is_ok());
    assert!(issuer.keys_version() > version);
    assert_eq!(issuer.verify(&with_old).await.unwrap_err(), InvalidJwt::UnknownKey);
}

#[tokio::test]
async fn known_keys_remain_if_the_provider_fails() {
    let _clock = Simulated::begin();
    let folder = tempfile::tempdir().unwrap();
    let key = Key::rsa();
    let path = folder.path().join("keys.json");
    let provider = Provider::start(&[]).await;
    let issuer = provider.issuer(KeySource::File(path.clone()));
    let token = key.token("k", &provider.claims(json!({})));
    assert_eq!(issuer.verify(&token).await, Err(InvalidJwt::NoKeys));
    std::fs::write(&path, json!({"keys": [key.public("k")]}).to_string()).unwrap();
    advance(Duration::from_secs(11)).await;
    assert!(issuer.verify(&token).await.is_ok());

    std::fs::write(&path, "half a docu").unwrap();
    let other = key.token("other", &provider.claims(json!({})));
    advance(Duration::from_secs(11)).await;
    assert_eq!(issuer.verify(&other).await, Err(InvalidJwt::UnknownKey));
    assert!(issuer.verify(&token).await.is_ok());
}
