//! Changes of documents in the metadata plane, with optimistic concurrency.
//!
//! A change reads a document, computes the next one with a pure function, and writes it only if no other change came
//! first. Otherwise it starts over. Start at [`Context::change_document`], or at [`Context::change_schema`] for the
//! schema.

use std::time::Duration;

use abide_metadata::{DOCUMENT_BYTES_MAX, Versioned, keys};
use abide_schema::Schema;
use abide_supervisor::may_block;
use tokio::sync::{Mutex, MutexGuard};

use crate::context::Context;
use crate::engine::{StoreError, WriteOutcome};
use crate::error::AdminError;

/// Attempts before a change fails because of concurrent changes.
const MAX_ATTEMPTS: u32 = 10;
/// How long a response waits until this node sees the change, so that the client's next request finds it.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for the other changes of its document at this node.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a document would grow beyond its limit.
pub(crate) fn outgrows_limit(stored: &Versioned, next: &[u8]) -> bool {
    next.len() > DOCUMENT_BYTES_MAX.max(stored.value.len())
}

/// Waits until this node makes no other change of the document `key`.
pub(crate) async fn take_turn<'a>(turn: &'a Mutex<()>, key: &'static str) -> Result<MutexGuard<'a, ()>, StoreError> {
    tokio::time::timeout(TURN_TIMEOUT, turn.lock()).await.map_err(|_| StoreError::TooManyConflicts(key))
}

impl Context {
    /// Applies `change` to a stored document. It returns the document to store, or `None` if nothing changes, and the
    /// result for the caller. An absent document is empty. Call [`take_turn`] first.
    ///
    /// `change` may run several times, each time with a newer document. If the acknowledgement of a write was lost and
    /// another change followed, the next run sees its own effect.
    pub(crate) async fn change_document<T>(
        &self,
        key: &'static str,
        mut change: impl FnMut(&Versioned) -> Result<(Option<Vec<u8>>, T), AdminError> + Send,
    ) -> Result<T, AdminError> {
        // A write without an acknowledgement. It succeeded if the next read returns its document.
        let mut unacknowledged: Option<(Vec<u8>, T)> = None;
        for _ in 0..MAX_ATTEMPTS {
            let stored = self.stored_document(key).await?;
            if let Some((written, answer)) = unacknowledged.take()
                && written == stored.value
            {
                return Ok(answer);
            }
            let (next, answer) = may_block(|| change(&stored))?;
            let Some(next) = next else { return Ok(answer) };
            let outcome = self.engine.write_document(key, stored.version, next.clone()).await?;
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
        let _turn = take_turn(&self.schema_change, keys::SCHEMA).await?;
        let changed = self.change_document(keys::SCHEMA, |stored| {
            let (document, next) = self.next_schema(stored, &mut change)?;
            let replaced = document.is_some().then_some(stored.version);
            Ok((document, (replaced, next)))
        });
        let (replaced, schema) = changed.await?;
        if let Some(version) = replaced {
            self.wait_for_schema_after(version).await;
        }
        Ok(schema)
    }

    /// Returns what [`Self::change_schema`] would, and stores nothing.
    pub(crate) async fn preview_schema(
        &self,
        change: impl FnOnce(&Schema) -> Result<Schema, AdminError> + Send,
    ) -> Result<Schema, AdminError> {
        let stored = self.stored_document(keys::SCHEMA).await?;
        let (_, next) = may_block(|| self.next_schema(&stored, change))?;
        Ok(next)
    }

    /// The schema with all acknowledged changes, which this node may not have seen yet.
    pub(crate) async fn stored_schema(&self) -> Result<Schema, AdminError> {
        let stored = self.stored_document(keys::SCHEMA).await?;
        // The node is about to parse this version anyway. Concurrent requests then share one copy.
        if let Some(previous) = stored.version.checked_sub(1) {
            self.wait_for_schema_after(previous).await;
        }
        let seen = self.schema();
        if seen.version() > Some(stored.version) { Ok(Schema::clone(&seen)) } else { self.parse_schema(&stored) }
    }

    async fn stored_document(&self, key: &'static str) -> Result<Versioned, StoreError> {
        let (version, value) = self.engine.read_document(key).await?;
        Ok(Versioned { version, value })
    }

    /// Returns the document to store, unless nothing changes, and the changed schema.
    fn next_schema(
        &self,
        stored: &Versioned,
        change: impl FnOnce(&Schema) -> Result<Schema, AdminError>,
    ) -> Result<(Option<Vec<u8>>, Schema), AdminError> {
        let current = self.parse_schema(stored)?;
        let next = change(&current)?;
        if next == current {
            return Ok((None, next));
        }
        let document = next.to_json();
        // Both must work in a full schema, and both can add a few bytes: a removal copies settings to other revisions.
        let is_removal = next.deployments().count() < current.deployments().count();
        let moves_traffic = next.releases() != current.releases();
        if outgrows_limit(stored, &document) && !is_removal && !moves_traffic {
            return Err(AdminError::LimitReached { content: "deployments", advice: "run `abide deployments prune`" });
        }
        Ok((Some(document), next))
    }

    fn parse_schema(&self, stored: &Versioned) -> Result<Schema, AdminError> {
        let seen = self.schema();
        if seen.version() == Some(stored.version) {
            return Ok(Schema::clone(&seen));
        }
        let parsed = may_block(|| Schema::from_json(&stored.value, seen.defaults().clone()));
        parsed.map_err(|error| StoreError::Broken(error.to_string()).into())
    }

    async fn wait_for_schema_after(&self, version: u64) {
        let mut seen = self.schema.clone();
        let seen = seen.wait_for(|seen| seen.version() > Some(version));
        // The cache of this node can lag, for example while it changes to another metadata server.
        let _ = tokio::time::timeout(VISIBLE_TIMEOUT, seen).await;
    }
}
