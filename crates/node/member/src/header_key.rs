//! Provides the key that encrypts the secret headers in journals. See [`abide_encryption`].
//!
//! The first node that finds no key in the metadata creates one. Start at [`load`].

use std::time::Duration;

use abide_clock::timeout;
use abide_encryption::{HeaderCipher, generate_key};
use abide_metadata::{Metadata, Txn, keys};

/// Pause after a failed attempt to store a key.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Gives `cipher` its key. Each node waits for this before it serves or starts an attempt, so that it encrypts its first
/// secret, and can decrypt those of the others.
pub(crate) async fn load(metadata: &Metadata, cipher: &HeaderCipher) {
    let mut views = metadata.watch();
    while !metadata.view().raw(keys::HEADER_KEY).is_some_and(|key| cipher.set_key(&key.value)) {
        create(metadata).await;
        let _ = timeout(RETRY_AFTER, views.changed()).await;
    }
}

/// Another node can create the key at the same time. The first one wins.
async fn create(metadata: &Metadata) {
    let Some(key) = generate_key() else { return };
    let txn = Txn::new().expect(keys::HEADER_KEY, 0).put(keys::HEADER_KEY, key.to_vec());
    if let Err(error) = metadata.commit(txn).await {
        tracing::debug!(%error, "cannot store the key for headers");
    }
}
