//! Signs and checks links, which let anyone read one stream until they expire.
//!
//! A browser's `EventSource` cannot send a token, and should not have one. The value of a link is its expiry in seconds
//! since the epoch, a dot, and a signature of that time and the stream's id. The cluster stores nothing, so it cannot
//! revoke a link.

use std::time::Duration;

use abide_encryption::HeaderCipher;
use abide_partition_client::streams::StreamId;
use abide_types::Timestamp;

/// How long a link is valid by default, and at most.
pub(crate) const VALID_FOR: Duration = Duration::from_hours(1);
pub(crate) const VALID_FOR_MAX: Duration = Duration::from_hours(7 * 24);

/// The value of a link and its expiry, which is `until` rounded up. `None` while the node lacks the key of the cluster.
pub(crate) fn sign(cipher: &HeaderCipher, id: &StreamId, until: Timestamp) -> Option<(String, Timestamp)> {
    let seconds = until.0.div_ceil(1000);
    let signature = cipher.sign_link(&permitted(id, seconds))?;
    Some((format!("{seconds}.{signature}"), Timestamp(seconds * 1000)))
}

/// The expiry of a link, if the cluster has signed it for this stream.
pub(crate) fn expiry(cipher: &HeaderCipher, id: &StreamId, link: &str) -> Option<Timestamp> {
    let (seconds, signature) = parts(link)?;
    cipher.has_signed_link(&permitted(id, seconds), signature).then(|| Timestamp(seconds * 1000))
}

/// Whether a text has the form of a link.
pub(crate) fn is_link(text: &str) -> bool {
    parts(text).is_some_and(|(_, signature)| signature.len() > 32)
}

fn parts(link: &str) -> Option<(u64, &str)> {
    let (seconds, signature) = link.split_once('.')?;
    Some((seconds.parse().ok()?, signature))
}

fn permitted(id: &StreamId, seconds: u64) -> Vec<u8> {
    [&id.to_bytes()[..], &seconds.to_be_bytes()].concat()
}
