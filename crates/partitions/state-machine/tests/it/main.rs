//! Tests of the state machine through its public interface.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::too_many_lines,
    missing_docs,
    unreachable_pub,
    reason = "tests"
)]

mod apply;
mod awakeables;
mod backlog;
mod bounds;
mod code_versions;
mod compensations;
mod costs;
mod dry_runs;
mod events;
mod expiry;
mod expiry_model;
mod failures;
mod harness;
mod hostile;
mod ids;
mod imports;
mod instances;
mod invariants;
mod long_journals;
mod moves;
mod mutations;
mod object_state;
mod packing;
mod random;
mod recovery;
mod released;
mod restart;
mod retention;
mod row_lists;
mod salvage;
mod schedules;
mod signals;
mod streams;
mod traces;
mod type_changes;
mod values;
mod waiting;
