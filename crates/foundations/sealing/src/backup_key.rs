//! Encrypts the secrets of a cluster for its backups, with a key that only the operator keeps.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

use crate::sealer::{HeaderSealer, KEY_BYTES};

/// The key from a file of the operator.
pub struct BackupKey(HeaderSealer);

impl BackupKey {
    /// `None` if the text is too short to be random enough.
    pub fn new(text: &str) -> Option<Self> {
        let sealer = HeaderSealer::default();
        sealer.set_key(digest(&SHA256, text.as_bytes()).as_ref());
        sealer.enable();
        (KEY_BYTES <= text.len()).then_some(Self(sealer))
    }

    /// Encrypts the document `name`. `None` if the system has no random numbers.
    pub fn seal(&self, name: &str, value: &[u8]) -> Option<String> {
        self.0.seal(name, &STANDARD.encode(value))
    }

    /// `None` if the document was sealed with another key or name.
    pub fn open(&self, name: &str, sealed: &str) -> Option<Vec<u8>> {
        STANDARD.decode(self.0.open(name, sealed)?).ok()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_opens_a_document() {
        let key = |letter: &str| BackupKey::new(&letter.repeat(KEY_BYTES)).unwrap();
        let sealed = key("a").seal("access", &[0, 255]).unwrap();
        assert_eq!(key("a").open("access", &sealed).unwrap(), [0, 255]);
        assert_eq!(key("b").open("access", &sealed), None);
        assert_eq!(key("a").open("other", &sealed), None);
        assert!(BackupKey::new("password").is_none());
    }
}
