//! Encrypts the values of secret headers, such as `authorization`, before they are stored.
//!
//! A journal contains the headers of its request and of the calls that its handler makes, because a handler must see
//! the same ones after a failover. Queries, snapshots and backups contain journals. Therefore the ingress and the
//! invoker seal the values, and the invoker opens them for each attempt. All nodes have the same key, from the
//! cluster's metadata. Start at [`SecretHeaders`].

mod backup_key;
mod sealer;

use std::borrow::Cow;
use std::sync::Arc;

use abide_service_protocol::{HeaderChange, MessageType, RawEntry};
use memchr::memmem;

pub use backup_key::BackupKey;
use sealer::PREFIX;
pub use sealer::{HeaderSealer, KEY_BYTES, generate_key};

/// Headers are at the start of an input. The rest is not searched for sealed values.
const SEARCHED_BYTES_MAX: usize = 64 << 10;
/// The start of what clients see instead of a sealed value.
const SHOWN_PREFIX: &str = "(encrypted ";
/// Number of characters that distinguish sealed values for clients.
const SHOWN_CHARS: usize = 8;

/// The headers with secret values. Every part that stores headers of clients or handlers seals them.
#[derive(Debug, Clone, Default)]
pub struct SecretHeaders {
    names: Arc<[String]>,
    sealer: Arc<HeaderSealer>,
}

/// A call in the journal has headers that were sealed with the key of another cluster. Without them, the replay would
/// differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForeignHeaders;

impl SecretHeaders {
    /// Headers with these names, in any case.
    pub fn new(names: &[String], sealer: Arc<HeaderSealer>) -> Self {
        let names = names.iter().map(|name| name.to_ascii_lowercase());
        Self { names: names.collect(), sealer }
    }

    /// What has the key of the cluster.
    pub fn sealer(&self) -> &Arc<HeaderSealer> {
        &self.sealer
    }

    fn contains(&self, name: &str) -> bool {
        let mut names = self.names.iter();
        names.any(|secret| secret.eq_ignore_ascii_case(name))
    }

    /// Seals the secret values among the headers of an invocation.
    pub fn seal(&self, headers: &mut [(String, String)]) {
        for (name, value) in headers {
            if self.contains(name)
                && let Some(sealed) = self.sealer.seal(name, value)
            {
                *value = sealed;
            }
        }
    }

    /// Seals the value of a header that a schedule sends. Equal values stay equal, so that clients can tell whether a
    /// schedule has changed.
    pub fn seal_for_schedule(&self, name: &str, value: &mut String) {
        if self.contains(name)
            && let Some(sealed) = self.sealer.seal_repeatably(name, value)
        {
            *value = sealed;
        }
    }

    /// Seals the secret values in a call that a handler makes.
    pub fn seal_call(&self, call: &mut RawEntry) {
        if !self.sealer.seals_calls() {
            return;
        }
        call.change_headers(|name, value| {
            let is_secret = self.contains(name);
            let sealed = is_secret.then(|| self.sealer.seal(name, value)).flatten();
            sealed.map_or(HeaderChange::Keep, HeaderChange::Replace)
        });
    }

    /// Opens the sealed headers in a journal. Those of the input are removed if they were sealed with another key.
    ///
    /// # Errors
    /// Those of a call were sealed with another key.
    pub fn open<'a>(&self, journal: impl IntoIterator<Item = &'a mut RawEntry>) -> Result<(), ForeignHeaders> {
        journal.into_iter().try_for_each(|entry| self.open_entry(entry))
    }

    /// Removes the secret headers from a journal, sealed or not.
    pub fn remove(&self, journal: &mut [RawEntry]) {
        for entry in journal {
            entry.change_headers(|name, value| {
                if self.contains(name) || value.starts_with(PREFIX) { HeaderChange::Remove } else { HeaderChange::Keep }
            });
        }
    }

    fn open_entry(&self, entry: &mut RawEntry) -> Result<(), ForeignHeaders> {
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
            match self.sealer.open(name, value) {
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

/// What clients see of the value of a header. Sealed values are replaced by a text that distinguishes them.
pub fn shown(value: &str) -> Cow<'_, str> {
    match value.strip_prefix(PREFIX) {
        Some(sealed) => {
            let start = sealed.get(..SHOWN_CHARS).unwrap_or_default();
            Cow::Owned(format!("{SHOWN_PREFIX}{start})"))
        }
        None => Cow::Borrowed(value),
    }
}

/// Whether a value is what [`shown`] returned for a sealed one.
pub fn is_hidden(value: &str) -> bool {
    value.starts_with(SHOWN_PREFIX)
}

#[cfg(test)]
mod tests;
