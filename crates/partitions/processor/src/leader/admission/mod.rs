//! Decides when an invocation may start under the limits on concurrency and rates.
//!
//! [`concurrency`] has the queues and counters of one partition; start there. Limits that span partitions are counted by the
//! [`keeper`], and [`budgets`] asks it for starts.

pub(super) mod budgets;
pub(super) mod concurrency;
pub(super) mod keeper;
pub(crate) mod leases;
