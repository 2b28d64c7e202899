//! Creates and verifies signatures with `ring`, like the rest of the server.

use std::sync::Arc;

use ::ring::rand::SystemRandom;
use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result, new_error};
use jsonwebtoken::signature::{Error as SignatureError, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use parking_lot::RwLock;
use ring::signature as ring;

static PROVIDER: CryptoProvider =
    CryptoProvider { signer_factory, verifier_factory, key_utils: KeyUtils::new_unimplemented() };

/// Sets the cryptography of the process. Repetitions have no effect.
pub(crate) fn install() {
    let _ = PROVIDER.install_default();
}

fn signer_factory(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    let signer = match algorithm {
        Algorithm::EdDSA => ed25519_pair(key).map(RingSigner::Ed25519),
        Algorithm::RS256 => ring::RsaKeyPair::from_der(key.as_bytes()).ok().map(|pair| RingSigner::Rsa(Box::new(pair))),
        _ => return Err(new_error(ErrorKind::InvalidAlgorithm)),
    };
    Ok(Box::new(signer.ok_or(ErrorKind::InvalidKeyFormat)?))
}

/// Remembers the last key. `jsonwebtoken` creates a signer for each token, every attempt needs a
/// token, and parsing a key takes as long as signing.
fn ed25519_pair(key: &EncodingKey) -> Option<Arc<ring::Ed25519KeyPair>> {
    static LAST: RwLock<Option<(EncodingKey, Arc<ring::Ed25519KeyPair>)>> = RwLock::new(None);
    if let Some((last, pair)) = &*LAST.read()
        && last.as_bytes() == key.as_bytes()
    {
        return Some(pair.clone());
    }
    let pair = Arc::new(ring::Ed25519KeyPair::from_pkcs8_maybe_unchecked(key.as_bytes()).ok()?);
    *LAST.write() = Some((key.clone(), pair.clone()));
    Some(pair)
}

enum RingSigner {
    Ed25519(Arc<ring::Ed25519KeyPair>),
    Rsa(Box<ring::RsaKeyPair>),
}

impl JwtSigner for RingSigner {
    fn algorithm(&self) -> Algorithm {
        match self {
            Self::Ed25519(_) => Algorithm::EdDSA,
            Self::Rsa(_) => Algorithm::RS256,
        }
    }
}

impl Signer<Vec<u8>> for RingSigner {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, SignatureError> {
        match self {
            Self::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
            Self::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                let random = SystemRandom::new();
                pair.sign(&ring::RSA_PKCS1_SHA256, &random, message, &mut signature)
                    .map_err(|_| SignatureError::new())?;
                Ok(signature)
            }
        }
    }
}

fn verifier_factory(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    if algorithm.family() == key.family() {
        Ok(Box::new(RingVerifier { algorithm: *algorithm, key: key.clone() }))
    } else {
        Err(new_error(ErrorKind::InvalidAlgorithm))
    }
}

struct RingVerifier {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), SignatureError> {
        let verified = match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = rsa(self.algorithm).ok_or_else(SignatureError::new)?;
                let key = ring::RsaPublicKeyComponents { n: without_leading_zeros(n), e: without_leading_zeros(e) };
                key.verify(parameters, message, signature)
            }
            DecodingKeyKind::SecretOrDer(key) => {
                let parameters = elliptic_curve(self.algorithm).ok_or_else(SignatureError::new)?;
                ring::UnparsedPublicKey::new(parameters, key).verify(message, signature)
            }
        };
        verified.map_err(|_| SignatureError::new())
    }
}

fn rsa(algorithm: Algorithm) -> Option<&'static ring::RsaParameters> {
    Some(match algorithm {
        Algorithm::RS256 => &ring::RSA_PKCS1_2048_8192_SHA256,
        Algorithm::RS384 => &ring::RSA_PKCS1_2048_8192_SHA384,
        Algorithm::RS512 => &ring::RSA_PKCS1_2048_8192_SHA512,
        Algorithm::PS256 => &ring::RSA_PSS_2048_8192_SHA256,
        Algorithm::PS384 => &ring::RSA_PSS_2048_8192_SHA384,
        Algorithm::PS512 => &ring::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn elliptic_curve(algorithm: Algorithm) -> Option<&'static dyn ring::VerificationAlgorithm> {
    Some(match algorithm {
        Algorithm::ES256 => &ring::ECDSA_P256_SHA256_FIXED,
        Algorithm::ES384 => &ring::ECDSA_P384_SHA384_FIXED,
        Algorithm::EdDSA => &ring::ED25519,
        _ => return None,
    })
}

/// Some issuers publish numbers with a leading zero, which `ring` rejects.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}
