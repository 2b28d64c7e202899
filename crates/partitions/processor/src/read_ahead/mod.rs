//! Reads expiring rows into the cache on other threads, so that applying their deletion does not wait for the disk.
//!
//! The upkeep of records deletes the invocations on the pages that are due. [`PagesAhead`] reads these pages, and
//! [`DryRuns`] the rows of the invocations without row lists. It does the same for the timer that deletes the state of a
//! workflow with a short retention.
//!
//! A leader proposes a timer or a `Cleanup` only after the read, so a wave of expiry proceeds at the speed of the disk
//! while the partition serves. A follower awaits the reads before it applies a record. See `docs/internals/storage.md`.

mod dry_runs;
mod pages;

pub(crate) use dry_runs::{DryRuns, Pending, is_expiry_timer};
pub(crate) use pages::PagesAhead;
