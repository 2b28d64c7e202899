//! Parses the schema document once per change and publishes it to all parts of the node.
//!
//! Start at [`follow`].

use std::sync::Arc;

use abide_metadata::{Metadata, Versioned, View, keys};
use abide_node_status::document_refresh::DocumentRefresh;
use abide_schema::{Defaults, Schema};
use abide_supervisor::{guard, may_block};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Starts to follow the schema document. The receiver holds the current schema.
pub(crate) fn follow(
    metadata: &Metadata,
    defaults: Defaults,
    stop: CancellationToken,
) -> (watch::Receiver<Arc<Schema>>, DocumentRefresh) {
    let mut views = metadata.watch();
    let mut version = 0;
    let view = Arc::clone(&views.borrow_and_update());
    let first = parse_if_changed(&view, &mut version, &defaults);
    let first = first.unwrap_or_else(|| Arc::new(Schema::new([], defaults.clone())));
    let (sender, receiver) = watch::channel(first);
    let (published, versions) = watch::channel(version);
    tokio::spawn(guard("schema", async move {
        loop {
            let view = Arc::clone(&views.borrow_and_update());
            if let Some(schema) = parse_if_changed(&view, &mut version, &defaults) {
                let previous = sender.send_replace(schema);
                may_block(|| drop(previous));
            }
            published.send_replace(version);
            tokio::select! {
                () = stop.cancelled() => return,
                () = sender.closed() => return,
                changed = views.changed() => if changed.is_err() { return },
            }
        }
    }));
    let refresh = DocumentRefresh::new(metadata.clone(), keys::SCHEMA, versions);
    (receiver, refresh)
}

/// `None` if the document still has `version` or is invalid. The previous schema stays in use then.
fn parse_if_changed(view: &View, version: &mut u64, defaults: &Defaults) -> Option<Arc<Schema>> {
    let Versioned { version: stored, value } = view.raw(keys::SCHEMA)?;
    if stored == version {
        return None;
    }
    *version = *stored;
    match may_block(|| Schema::from_json(value, defaults.clone())) {
        Ok(schema) => Some(Arc::new(schema.with_version(*stored))),
        Err(error) => {
            tracing::error!(version = stored, %error, "invalid schema document; keeping the previous schema");
            None
        }
    }
}
