//! Tokens that this node signs, verified with `ring` alone.

use abide_access::jwt::SigningKey;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ED25519, Ed25519KeyPair, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::json;

const RSA_KEY: &[u8] = include_bytes!("rsa.pkcs8");

/// Signs a token and verifies it. Returns its header and its claims.
fn signed(key: &SigningKey, algorithm: &'static dyn VerificationAlgorithm) -> String {
    let token = key.sign(&json!({ "aud": "a" })).unwrap();
    let decode = |part| URL_SAFE_NO_PAD.decode(part).unwrap();
    let (message, signature) = token.rsplit_once('.').unwrap();
    UnparsedPublicKey::new(algorithm, key.public_key()).verify(message.as_bytes(), &decode(signature)).unwrap();
    String::from_utf8(message.split('.').flat_map(decode).collect()).unwrap()
}

fn ed25519() -> Vec<u8> {
    let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
    key.as_ref().to_vec()
}

#[test]
fn an_rsa_key_signs_with_rs256() {
    let key = SigningKey::rsa(RSA_KEY).unwrap();
    let token = signed(&key, &RSA_PKCS1_2048_8192_SHA256);
    assert_eq!(token, r#"{"typ":"JWT","alg":"RS256"}{"aud":"a"}"#);
}

#[test]
fn each_of_several_ed25519_keys_signs_its_own_tokens() {
    let key = || SigningKey::ed25519(&ed25519()).unwrap();
    let first = key().with_id("k".into());
    let second = key().with_id("k".into());
    for key in [&first, &first, &second, &first] {
        let token = signed(key, &ED25519);
        assert_eq!(token, r#"{"typ":"JWT","alg":"EdDSA","kid":"k"}{"aud":"a"}"#);
    }
}

#[test]
fn a_key_of_another_algorithm_is_rejected() {
    assert!(SigningKey::rsa(&ed25519()).is_err());
    assert!(SigningKey::ed25519(RSA_KEY).is_err());
}
