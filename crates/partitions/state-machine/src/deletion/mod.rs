//! Deletes completed invocations when their retention has passed. See `docs/internals/storage.md`.
//!
//! A partition can store millions of completed invocations, so it cannot search them for the expired ones. Instead,
//! each invocation is indexed by its time of expiry, and ordinary records delete from the front of that index:
//!
//! 1. When an invocation completes, `tallies` counts it in a *tally*, a row that it shares with similar invocations.
//! 2. At the same time, `expiry` adds it to a *page*, a row with the invocations that expire in the same second. The
//!    pages are sorted by time. For most invocations, the page names all their rows; see `row_lists`.
//! 3. Each record that writes journal entries earns an *allowance*, a number of rows that it may delete. `upkeep`
//!    spends the allowance after the last command of the record.
//! 4. To do so, `expiry` takes invocations from the first pages that are due. `heads` remembers where the first page is.
//! 5. If the page has only the id of an invocation, `retention` finds and deletes its rows: first its journal, and last
//!    the row of the invocation.
//!
//! For example, a record that writes three journal entries may delete six expired rows. If the first id has ten rows,
//! the record deletes six of them and leaves the id on its page. A later record deletes the other four.
//!
//! Expired rows are old, so they are only on the disk. `dry_run` lets other threads read in advance what step 5 needs.

pub(crate) mod dry_run;
pub(crate) mod expiry;
pub(crate) mod heads;
pub(crate) mod retention;
pub(crate) mod row_lists;
pub(crate) mod tallies;
pub(crate) mod upkeep;
