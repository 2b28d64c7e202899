//! Encrypts the secrets of a cluster for its backups, with a key that only the operator keeps.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

use crate::cipher::{HeaderCipher, KEY_BYTES};

/// The key from a file of the operator.
pub struct BackupKey(HeaderCipher);

impl BackupKey {
    /// `None` if the text is too short to be random enough.
    pub fn new(text: &str) -> Option<Self> {
        let cipher = HeaderCipher::default();
        cipher.set_key(digest(&SHA256, text.as_bytes()).as_ref());
        (text.len() >= KEY_BYTES).then_some(Self(cipher))
    }

    /// Encrypts the document `name`. `None` if the system has no random numbers.
    pub fn encrypt(&self, name: &str, value: &[u8]) -> Option<String> {
        self.0.encrypt(name, &STANDARD.encode(value))
    }

    /// `None` if the document was encrypted with another key or name.
    pub fn decrypt(&self, name: &str, encrypted: &str) -> Option<Vec<u8>> {
        STANDARD.decode(self.0.decrypt(name, encrypted)?).ok()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_opens_a_document() {
        let key = |letter: &str| BackupKey::new(&letter.repeat(KEY_BYTES)).unwrap();
        let encrypted = key("a").encrypt("access", &[0, 255]).unwrap();
        assert_eq!(key("a").decrypt("access", &encrypted).unwrap(), [0, 255]);
        assert_eq!(key("b").decrypt("access", &encrypted), None);
        assert_eq!(key("a").decrypt("other", &encrypted), None);
        assert!(BackupKey::new("password").is_none());
    }
}
