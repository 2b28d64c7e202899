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

/// A call in the journal has headers that were encrypted with the key of another cluster. Without them, the replay
/// would differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForeignHeaders;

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

    /// Encrypts the secret values among the headers of an invocation.
    pub fn encrypt(&self, headers: &mut [(String, String)]) {
        for (name, value) in headers {
            if self.contains(name)
                && let Some(encrypted) = self.cipher.encrypt(name, value)
            {
                *value = encrypted;
            }
        }
    }

    /// Encrypts the value of a header that a schedule sends. Equal values stay equal, so that clients can tell whether
    /// a schedule has changed.
    pub fn encrypt_for_schedule(&self, name: &str, value: &mut String) {
        if self.contains(name)
            && let Some(encrypted) = self.cipher.encrypt_repeatably(name, value)
        {
            *value = encrypted;
        }
    }

    /// Encrypts the secret values in a call that a handler makes.
    pub fn encrypt_call(&self, call: &mut RawEntry) {
        if !self.cipher.encrypts_calls() {
            return;
        }
        call.change_headers(|name, value| {
            let is_secret = self.contains(name);
            let encrypted = is_secret.then(|| self.cipher.encrypt(name, value)).flatten();
            encrypted.map_or(HeaderChange::Keep, HeaderChange::Replace)
        });
    }

    /// Decrypts the encrypted headers in a journal. Those of the input are removed if they were encrypted with another
    /// key.
    ///
    /// # Errors
    /// Those of a call were encrypted with another key.
    pub fn decrypt<'a>(&self, journal: impl IntoIterator<Item = &'a mut RawEntry>) -> Result<(), ForeignHeaders> {
        journal.into_iter().try_for_each(|entry| self.decrypt_entry(entry))
    }

    /// Removes the secret headers from a journal, encrypted or not.
    pub fn remove(&self, journal: &mut [RawEntry]) {
        for entry in journal {
            entry.change_headers(|name, value| {
                if self.contains(name) || value.starts_with(PREFIX) { HeaderChange::Remove } else { HeaderChange::Keep }
            });
        }
    }

    fn decrypt_entry(&self, entry: &mut RawEntry) -> Result<(), ForeignHeaders> {
        let is_input = entry.ty == MessageType::Input.code();
        let searched = match entry.message_type() {
            Some(MessageType::Input) => &entry.payload[..entry.payload.len().min(SEARCHED_BYTES_MAX)],
            Some(MessageType::Call | MessageType::OneWayCall) => &entry.payload[..],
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
                None if is_input => HeaderChange::Remove,
                None => {
                    result = Err(ForeignHeaders);
                    HeaderChange::Keep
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
