//! Rewrites a schema that an earlier release has stored without shared definitions.
//!
//! The next registration would do that too. Until then, the status would report a full schema although it has room.

use std::sync::Arc;

use abide_metadata::{Metadata, Txn, keys};
use abide_schema::Schema;
use abide_supervisor::may_block;
use tokio::sync::watch;

/// Runs until the schema shares its definitions. All nodes try, and the first one succeeds.
pub(crate) async fn convert(metadata: Metadata, mut schemas: watch::Receiver<Arc<Schema>>) {
    let mut views = metadata.watch();
    loop {
        let schema = Arc::clone(&schemas.borrow_and_update());
        if schema.shares_definitions() {
            return;
        }
        let view = Arc::clone(&views.borrow_and_update());
        if let Some(stored) = view.raw(keys::SCHEMA).filter(|stored| Some(stored.version) == schema.version()) {
            let document = may_block(|| schema.to_json());
            let txn = Txn::new().expect(keys::SCHEMA, stored.version).put(keys::SCHEMA, document);
            if let Err(error) = metadata.commit(txn).await {
                tracing::debug!(%error, "cannot convert the schema; retrying after the next change of the metadata");
            }
        }
        tokio::select! {
            biased;
            Ok(()) = schemas.changed() => {}
            Ok(()) = views.changed() => {}
            else => return,
        }
    }
}
