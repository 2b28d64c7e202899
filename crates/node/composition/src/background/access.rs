//! Follows the tokens in the metadata.

use std::sync::Arc;

use abide_access::{AccessControl, RefreshTokens, Refreshed, Tokens};
use abide_metadata::{Metadata, View, keys};
use abide_node_status::document_refresh::DocumentRefresh;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

struct TokenRefresh(DocumentRefresh);

impl RefreshTokens for TokenRefresh {
    fn refresh(&self) -> Refreshed<'_> {
        Box::pin(self.0.refresh())
    }
}

/// Gives `access` the tokens of the cluster. The returned future replaces them whenever the metadata changes.
pub(crate) fn follow(
    metadata: &Metadata,
    access: AccessControl,
    stop: CancellationToken,
) -> (Arc<AccessControl>, impl Future<Output = ()> + use<>) {
    let mut views = metadata.watch();
    let (used, versions) = watch::channel(0);
    let refresh = DocumentRefresh::new(metadata.clone(), keys::ACCESS, versions);
    let access = Arc::new(access.with_refresh(Arc::new(TokenRefresh(refresh))));
    // Clients may already wait for the ports to be served.
    update(&access, &views.borrow_and_update(), &used);
    let follow = {
        let access = Arc::clone(&access);
        async move {
            loop {
                tokio::select! {
                    () = stop.cancelled() => return,
                    changed = views.changed() => if changed.is_err() { return },
                }
                update(&access, &views.borrow_and_update(), &used);
            }
        }
    };
    (access, follow)
}

fn update(access: &AccessControl, view: &View, used: &watch::Sender<u64>) {
    let Some(stored) = view.raw(keys::ACCESS) else {
        return;
    };
    if stored.version == *used.borrow() {
        return;
    }
    match Tokens::from_json(&stored.value) {
        Ok(tokens) => access.set_tokens(&tokens),
        Err(error) => tracing::error!(%error, "invalid tokens; keeping the former ones"),
    }
    used.send_replace(stored.version);
}
