//! Encrypts and decrypts single values. Start at [`HeaderCipher`].

use std::fmt;
use std::sync::OnceLock;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};
use ring::rand::{SecureRandom as _, SystemRandom};

/// Number of bytes of a key.
pub const KEY_BYTES: usize = 32;

/// The start of an encrypted value. The number is the version of the format.
pub(crate) const PREFIX: &str = "abide-sealed.1.";

/// Encrypts and decrypts the values of headers. Does neither before it has a key.
#[derive(Default)]
pub struct HeaderCipher {
    keys: OnceLock<Keys>,
}

struct Keys {
    values: LessSafeKey,
    /// Derives nonces from values. See [`HeaderCipher::encrypt_repeatably`].
    nonces: hmac::Key,
    /// Signs links.
    links: hmac::Key,
}

impl fmt::Debug for HeaderCipher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HeaderCipher").finish_non_exhaustive()
    }
}

/// Generates a key. Returns `None` if the system has no random numbers.
pub fn generate_key() -> Option<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    SystemRandom::new().fill(&mut key).ok()?;
    Some(key)
}

impl HeaderCipher {
    /// Sets the key. Returns false if it has another length.
    pub fn set_key(&self, key: &[u8]) -> bool {
        let Ok(values) = UnboundKey::new(&AES_256_GCM, key) else {
            return false;
        };
        let derived =
            |purpose| hmac::Key::new(HMAC_SHA256, hmac::sign(&hmac::Key::new(HMAC_SHA256, key), purpose).as_ref());
        // The key of a cluster never changes.
        let _ = self.keys.set(Keys {
            values: LessSafeKey::new(values),
            nonces: derived(&b"nonces"[..]),
            links: derived(&b"links"[..]),
        });
        true
    }

    /// Encrypts the value of a header. Returns `None` before there is a key.
    pub fn encrypt(&self, name: &str, value: &str) -> Option<String> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).ok()?;
        self.encrypt_with(nonce, name, value)
    }

    /// Like [`encrypt`](Self::encrypt), but always returns the same text for the same value. The nonce is an
    /// authentication code of the value, so that two values never have the same one.
    pub(crate) fn encrypt_repeatably(&self, name: &str, value: &str) -> Option<String> {
        let mut context = hmac::Context::with_key(&self.keys.get()?.nonces);
        context.update(&name.len().to_be_bytes());
        context.update(name.as_bytes());
        context.update(value.as_bytes());
        let nonce = *context.sign().as_ref().first_chunk()?;
        self.encrypt_with(nonce, name, value)
    }

    fn encrypt_with(&self, nonce: [u8; NONCE_LEN], name: &str, value: &str) -> Option<String> {
        let key = &self.keys.get()?.values;
        let mut encrypted = value.as_bytes().to_vec();
        let unique = Nonce::assume_unique_for_key(nonce);
        key.seal_in_place_append_tag(unique, Aad::from(name), &mut encrypted).ok()?;
        let mut text = PREFIX.to_owned();
        URL_SAFE_NO_PAD.encode_string([&nonce[..], &encrypted].concat(), &mut text);
        Some(text)
    }

    /// Signs what a link permits, as text for a URL. `None` before there is a key.
    pub fn sign_link(&self, permitted: &[u8]) -> Option<String> {
        Some(URL_SAFE_NO_PAD.encode(hmac::sign(&self.keys.get()?.links, permitted)))
    }

    /// Whether [`Self::sign_link`] returns this signature.
    pub fn has_signed_link(&self, permitted: &[u8], signature: &str) -> bool {
        self.keys
            .get()
            .zip(URL_SAFE_NO_PAD.decode(signature).ok())
            .is_some_and(|(keys, signature)| hmac::verify(&keys.links, permitted, &signature).is_ok())
    }

    /// Decrypts an encrypted value. Returns `None` if it was encrypted with another key or for another header.
    pub(crate) fn decrypt(&self, name: &str, value: &str) -> Option<String> {
        let encrypted = value.strip_prefix(PREFIX)?;
        let mut bytes = URL_SAFE_NO_PAD.decode(encrypted).ok()?;
        let (nonce, encrypted) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let key = &self.keys.get()?.values;
        let decrypted = key.open_in_place(nonce, Aad::from(name), encrypted);
        String::from_utf8(decrypted.ok()?.to_vec()).ok()
    }
}
