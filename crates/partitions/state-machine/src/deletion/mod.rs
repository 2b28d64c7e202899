//! Deletes completed invocations when their retention has passed. See `docs/internals/storage.md`.
//!
//! 1. `tallies` counts an invocation when it completes, and `expiry` lists it under the time at which it expires.
//! 2. After the commands of each record, `upkeep` deletes a few more rows than the record has written.
//! 3. It finds the invocations that are due through `expiry`. `heads` remembers where that index begins.
//! 4. `retention` deletes the rows of each such invocation.

pub(crate) mod expiry;
pub(crate) mod heads;
pub(crate) mod retention;
pub(crate) mod tallies;
pub(crate) mod upkeep;
