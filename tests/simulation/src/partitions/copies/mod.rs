//! Copies of a cluster beside their original, which must lose no call and must never serve the data of a copy.
//!
//! The `scenario` clones any directories to the machines of a `staging` cluster, or restores a backup there. Its
//! `operator` recovers the clones. Start at [`run`].

mod operator;
mod scenario;
mod staging;

pub use scenario::run;
