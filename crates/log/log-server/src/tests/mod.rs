//! Tests of the states that a real disk and real threads produce too rarely: crashes, failed operations, damage, and
//! tasks that overtake each other. See [`harness`]. The tests in `tests/it` use real files.

#![allow(clippy::unwrap_used, reason = "tests")]

mod chains;
mod crashes;
mod file_reuse;
mod full_disk;
mod harness;
mod invalid_requests;
mod pending_writes;
mod reads;
mod repairs;
mod startup;
mod syncs;
mod system_disk;
mod trims;
