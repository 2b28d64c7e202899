//! Private keys that sign tokens. Start at [`SigningKey::sign`].

use jsonwebtoken::{Algorithm, EncodingKey, Header};
use pkcs8::PrivateKeyInfo;
use ring::signature::{Ed25519KeyPair, KeyPair as _, RsaKeyPair};
use serde::Serialize;

use crate::jwt::provider;

/// Why a key cannot be parsed, or a token cannot be signed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SigningError(String);

/// A valid private key.
#[derive(Debug)]
pub struct SigningKey {
    header: Header,
    key: EncodingKey,
    public_key: Vec<u8>,
}

impl SigningKey {
    /// Parses an Ed25519 key in PKCS#8 format, which signs with `EdDSA`.
    ///
    /// # Errors
    /// The bytes are not such a key.
    pub fn ed25519(pkcs8: &[u8]) -> Result<Self, SigningError> {
        // Keys of other tools lack the public key, which the checked function requires.
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(pkcs8).map_err(error)?;
        let key = EncodingKey::from_ed_der(pkcs8);
        Ok(Self::new(Algorithm::EdDSA, key, pair.public_key().as_ref()))
    }

    /// Parses an RSA key in PKCS#8 format, which signs with `RS256`.
    ///
    /// # Errors
    /// The bytes are not such a key.
    pub fn rsa(pkcs8: &[u8]) -> Result<Self, SigningError> {
        let pair = RsaKeyPair::from_pkcs8(pkcs8).map_err(error)?;
        // `jsonwebtoken` takes the PKCS#1 key inside.
        let pkcs1 = PrivateKeyInfo::try_from(pkcs8).map_err(error)?.private_key;
        let key = EncodingKey::from_rsa_der(pkcs1);
        Ok(Self::new(Algorithm::RS256, key, pair.public_key().as_ref()))
    }

    fn new(algorithm: Algorithm, key: EncodingKey, public_key: &[u8]) -> Self {
        provider::install();
        Self { header: Header::new(algorithm), key, public_key: public_key.to_vec() }
    }

    /// Names the key in the header `kid` of its tokens.
    #[must_use]
    pub fn with_id(mut self, id: String) -> Self {
        self.header.kid = Some(id);
        self
    }

    /// The public key: 32 bytes for Ed25519, PKCS#1 for RSA.
    pub fn public_key(&self) -> &[u8] {
        &self.public_key
    }

    /// Creates a token.
    ///
    /// # Errors
    /// The claims cannot be serialized, or an RSA key gets no random numbers from the system.
    pub fn sign(&self, claims: &impl Serialize) -> Result<String, SigningError> {
        jsonwebtoken::encode(&self.header, claims, &self.key).map_err(error)
    }
}

fn error(reason: impl std::fmt::Display) -> SigningError {
    SigningError(reason.to_string())
}
