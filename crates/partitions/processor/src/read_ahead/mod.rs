//! Reads expiring rows into the cache on other threads, so that applying their deletion does not wait for the disk.
//!
//! Rows expire in two ways: a timer deletes the state of a workflow, and the upkeep of records deletes the invocations
//! on the pages that are due. [`DryRuns`] reads the rows for either, and [`PagesAhead`] follows the pages. A leader
//! proposes a timer or a `Cleanup` only after the read, so a wave of expiry proceeds at the speed of the disk while the
//! partition serves. A follower awaits the reads before it applies a record. See `docs/internals/storage.md`.

mod dry_runs;
mod pages;

pub(crate) use dry_runs::{DryRuns, Pending, is_expiry_timer};
pub(crate) use pages::PagesAhead;
