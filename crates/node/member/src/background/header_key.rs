//! Provides the key that encrypts the secret headers in journals. See [`abide_encryption`].
//!
//! The first node that finds no key in the metadata creates one, when all nodes support the feature. Start at
//! [`prepare`].

use std::sync::Arc;
use std::time::Duration;

use abide_clock::{sleep, timeout};
use abide_encryption::{HeaderCipher, KEY_BYTES, generate_key};
use abide_metadata::{Metadata, Txn, Upgrade, View, keys};
use abide_types::Feature;
use tokio_util::sync::CancellationToken;

/// Pause after a failed attempt to store a key.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long after its creation the key is used. Other nodes receive it within a fraction of a second.
const USE_AFTER: Duration = Duration::from_secs(10);

/// Runs before this node serves or starts an attempt, so that its first secret is already encrypted.
///
/// A new cluster has no node that lacks the feature, and each node waits here for the key. Only the upgrade of a cluster
/// without the feature needs the delay in [`follow`].
pub(crate) async fn prepare(metadata: &Metadata, cipher: &HeaderCipher) {
    let mut views = metadata.watch();
    let finalized = Upgrade::of(&metadata.view()).finalized;
    let is_final = Feature::EncryptedCalls.name().is_some_and(|name| finalized.features.contains(name));
    while !set_if_known(cipher, &metadata.view()) {
        if !is_final {
            return;
        }
        create(metadata).await;
        let _ = timeout(RETRY_AFTER, views.changed()).await;
    }
    cipher.enable();
    if is_final || metadata.view().has(Feature::EncryptedCalls) {
        cipher.enable_for_calls();
    }
}

fn set_if_known(cipher: &HeaderCipher, view: &View) -> bool {
    let key = view.raw(keys::HEADER_KEY);
    key.is_some_and(|key| cipher.set_key(&key.value))
}

/// Waits for the key or creates it, and then encrypts headers.
pub(crate) async fn follow(metadata: Metadata, cipher: Arc<HeaderCipher>, stop: CancellationToken) {
    let is_old = set_if_known(&cipher, &metadata.view());
    let mut views = metadata.watch();
    loop {
        let view = Arc::clone(&views.borrow_and_update());
        if set_if_known(&cipher, &view) {
            break;
        }
        let creates = view.has(Feature::EncryptedHeaders);
        if creates {
            create(&metadata).await;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(RETRY_AFTER), if creates => {}
            changed = views.changed() => if changed.is_err() { return },
        }
    }
    if !is_old {
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(USE_AFTER) => {}
        }
    }
    cipher.enable();
    let decrypts_calls = |view: &Arc<View>| view.has(Feature::EncryptedCalls);
    let enabled = async { views.wait_for(decrypts_calls).await.is_ok() };
    tokio::select! {
        () = stop.cancelled() => {}
        is_enabled = enabled => if is_enabled { cipher.enable_for_calls() },
    }
}

/// Another node can create the key at the same time. The first one wins.
async fn create(metadata: &Metadata) {
    let Some(key) = generate_key() else { return };
    debug_assert_eq!(key.len(), KEY_BYTES);
    let txn = Txn::new().expect(keys::HEADER_KEY, 0).put(keys::HEADER_KEY, key.to_vec());
    if let Err(error) = metadata.commit(txn).await {
        tracing::debug!(%error, "cannot store the key for headers");
    }
}
