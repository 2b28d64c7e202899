//! Changes of documents in the metadata plane, with optimistic concurrency.
//!
//! A change reads a document, computes the next one with a pure function, and writes it only if no other change came
//! first. Otherwise it starts over. Start at [`Context::change_document`], or at [`Context::change_schema`] for the
//! schema.

use std::time::Duration;

use abide_metadata::keys;
use abide_schema::Schema;
use abide_types::Feature;

use crate::context::Context;
use crate::engine::{StoreError, WriteOutcome};
use crate::error::{AdminError, ReleaseError};

/// Attempts before a change fails because of concurrent changes.
const MAX_ATTEMPTS: u32 = 10;
/// How long a response waits until this node sees the change, so that the client's next request finds it.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);

impl Context {
    /// Applies `change` to a stored document. It returns the document to store, or `None` if nothing changes, and the
    /// result for the caller. An absent document is empty.
    ///
    /// `change` may run several times, each time with a newer document. If the acknowledgement of a write was lost and
    /// another change followed, the next run sees its own effect.
    pub(crate) async fn change_document<T>(
        &self,
        key: &'static str,
        mut change: impl FnMut(&[u8]) -> Result<(Option<Vec<u8>>, T), AdminError> + Send,
    ) -> Result<T, AdminError> {
        // A write without an acknowledgement. It succeeded if the next read returns its document.
        let mut unacknowledged: Option<(Vec<u8>, T)> = None;
        for _ in 0..MAX_ATTEMPTS {
            let (version, stored) = self.engine.read_document(key).await?;
            if let Some((written, answer)) = unacknowledged.take()
                && written == stored
            {
                return Ok(answer);
            }
            let (next, answer) = change(&stored)?;
            let Some(next) = next else { return Ok(answer) };
            let outcome = self.engine.write_document(key, version, next.clone()).await?;
            match outcome {
                WriteOutcome::Written => return Ok(answer),
                WriteOutcome::Unknown => unacknowledged = Some((next, answer)),
                WriteOutcome::Conflict => {}
            }
        }
        Err(StoreError::TooManyConflicts(key).into())
    }

    /// Applies `change` to the stored schema, stores the result if it differs, and returns it when this node sees it.
    /// `change` must recognise its own effect: see [`Self::change_document`].
    pub(crate) async fn change_schema(
        &self,
        mut change: impl FnMut(&Schema) -> Result<Schema, AdminError> + Send,
    ) -> Result<Schema, AdminError> {
        let changed = self.change_document(keys::SCHEMA, |stored| {
            let current = self.parse_schema(stored)?;
            let next = change(&current)?;
            let differs = next != current;
            if differs && next.needs_traffic_feature() && !self.engine.has(Feature::Traffic) {
                return Err(ReleaseError::Unsupported.into());
            }
            Ok((differs.then(|| next.to_json()), (differs, next)))
        });
        let (is_written, schema) = changed.await?;
        if is_written {
            self.wait_until_visible(&schema).await;
        }
        Ok(schema)
    }

    /// The schema with all acknowledged changes, which this node may not have seen yet.
    pub(crate) async fn stored_schema(&self) -> Result<Schema, AdminError> {
        self.parse_schema(&self.engine.read_document(keys::SCHEMA).await?.1)
    }

    fn parse_schema(&self, stored: &[u8]) -> Result<Schema, AdminError> {
        let defaults = self.schema.borrow().defaults().clone();
        Schema::from_json(stored, defaults).map_err(|error| StoreError::Broken(error.to_string()).into())
    }

    async fn wait_until_visible(&self, schema: &Schema) {
        let mut seen = self.schema.clone();
        let seen = seen.wait_for(|seen| seen.registers_the_same(schema));
        // A later change may have replaced this one already. The timeout covers that case.
        let _ = tokio::time::timeout(VISIBLE_TIMEOUT, seen).await;
    }
}
