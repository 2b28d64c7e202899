//! Encrypts the values of secret headers, such as `authorization`, before they are stored.
//!
//! A journal contains the headers of its request and of the calls that its handler makes, because a handler must see
//! the same ones after a failover. Queries, snapshots and backups contain journals. Therefore the ingress and the
//! invoker encrypt the values, and the invoker decrypts them for each attempt. All nodes have the same key, from the
//! cluster's metadata. Start at [`SecretHeaders`].

mod backup_key;
mod cipher;
mod credential_headers;

use std::borrow::Cow;
use std::sync::Arc;

use abide_service_protocol::{HeaderChange, MessageType, RawEntry};
use memchr::memmem;

pub use backup_key::BackupKey;
use cipher::PREFIX;
pub use cipher::{HeaderCipher, KEY_BYTES, generate_key};
use credential_headers::CREDENTIAL_HEADERS;

/// Headers are at the start of an input. The rest is not searched for encrypted values.
const SEARCHED_BYTES_MAX: usize = 64 << 10;
/// The start of what clients see instead of an encrypted value.
const SHOWN_PREFIX: &str = "(encrypted ";
/// Number of characters that distinguish encrypted values for clients.
const SHOWN_CHARS: usize = 8;

/// The headers with secret values. Every part that stores headers of clients or handlers encrypts them.
#[derive(Debug, Clone, Default)]
pub struct SecretHeaders {
    /// In addition to [`CREDENTIAL_HEADERS`].
    names: Arc<[String]>,
    cipher: Arc<HeaderCipher>,
}

/// A journal had headers that were encrypted with the key of another cluster, as after a restore without that key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LostHeaders {
    /// Only the input had them.
    OfInput,
    /// A call had them, so a replay without them can differ.
    OfCall,
}

impl SecretHeaders {
    /// The usual headers of credentials and those with these names, in any case.
    pub fn new(names: &[String], cipher: Arc<HeaderCipher>) -> Self {
        let names = names.iter().map(|name| name.to_ascii_lowercase());
        Self { names: names.collect(), cipher }
    }

    /// What has the key of the cluster.
    pub fn cipher(&self) -> &Arc<HeaderCipher> {
        &self.cipher
    }

    fn contains(&self, name: &str) -> bool {
        let configured = self.names.iter().map(String::as_str);
        let mut names = CREDENTIAL_HEADERS.iter().copied().chain(configured);
        names.any(|secret| secret.eq_ignore_ascii_case(name))
    }

    /// A value that only looks encrypted is encrypted too. Otherwise any client could make a header count as lost.
    fn needs_encryption(&self, name: &str, value: &str) -> bool {
        value.starts_with(PREFIX) || self.contains(name)
    }

    /// Encrypts the secret values among the headers of an invocation.
    pub fn encrypt(&self, headers: &mut [(String, String)]) {
        for (name, value) in headers {
            if self.needs_encryption(name, value)
                && let Some(encrypted) = self.cipher.encrypt(name, value)
            {
                *value = encrypted;
            }
        }
    }

    /// Encrypts the value of a header that a schedule sends. Equal values stay equal, so that clients can tell whether
    /// a schedule has changed.
    pub fn encrypt_for_schedule(&self, name: &str, value: &mut String) {
        if self.needs_encryption(name, value)
            && let Some(encrypted) = self.cipher.encrypt_repeatably(name, value)
        {
            *value = encrypted;
        }
    }

    /// Encrypts the secret values in a call that a handler makes.
    pub fn encrypt_call(&self, call: &mut RawEntry) {
        call.change_headers(|name, value| {
            let is_secret = self.needs_encryption(name, value);
            let encrypted = is_secret.then(|| self.cipher.encrypt(name, value)).flatten();
            encrypted.map_or(HeaderChange::Keep, HeaderChange::Replace)
        });
    }

    /// Decrypts the encrypted headers in a journal.
    ///
    /// # Errors
    /// Some were encrypted with another key. They are removed, and all others are decrypted.
    pub fn decrypt<'a>(&self, journal: impl IntoIterator<Item = &'a mut RawEntry>) -> Result<(), LostHeaders> {
        let lost = journal.into_iter().filter_map(|entry| self.decrypt_entry(entry).err());
        lost.max().map_or(Ok(()), Err)
    }

    /// Whether an entry of a journal has a header that was encrypted with another key.
    pub fn has_lost_header(&self, entry: &RawEntry) -> bool {
        self.decrypt_entry(&mut entry.clone()).is_err()
    }

    /// Whether the value of a header was encrypted with another key.
    pub fn is_lost(&self, name: &str, value: &str) -> bool {
        value.starts_with(PREFIX) && self.cipher.decrypt(name, value).is_none()
    }

    /// Removes the secret headers from a journal, encrypted or not.
    pub fn remove(&self, journal: &mut [RawEntry]) {
        for entry in journal {
            entry.change_headers(|name, value| {
                if self.needs_encryption(name, value) { HeaderChange::Remove } else { HeaderChange::Keep }
            });
        }
    }

    fn decrypt_entry(&self, entry: &mut RawEntry) -> Result<(), LostHeaders> {
        let (searched, lost) = match entry.message_type() {
            Some(MessageType::Input) => {
                (&entry.payload[..entry.payload.len().min(SEARCHED_BYTES_MAX)], LostHeaders::OfInput)
            }
            Some(MessageType::Call | MessageType::OneWayCall) => (&entry.payload[..], LostHeaders::OfCall),
            _ => return Ok(()),
        };
        if memmem::find(searched, PREFIX.as_bytes()).is_none() {
            return Ok(());
        }
        let mut result = Ok(());
        entry.change_headers(|name, value| {
            if !value.starts_with(PREFIX) {
                return HeaderChange::Keep;
            }
            match self.cipher.decrypt(name, value) {
                Some(value) => HeaderChange::Replace(value),
                None => {
                    result = Err(lost);
                    HeaderChange::Remove
                }
            }
        });
        result
    }
}

/// What clients see of the value of a header. Encrypted values are replaced by a text that distinguishes them.
pub fn shown(value: &str) -> Cow<'_, str> {
    match value.strip_prefix(PREFIX) {
        Some(encrypted) => {
            let start = encrypted.get(..SHOWN_CHARS).unwrap_or_default();
            Cow::Owned(format!("{SHOWN_PREFIX}{start})"))
        }
        None => Cow::Borrowed(value),
    }
}

/// Whether a value is what [`shown`] returned for an encrypted one.
pub fn is_hidden(value: &str) -> bool {
    value.starts_with(SHOWN_PREFIX)
}

#[cfg(test)]
mod tests;
