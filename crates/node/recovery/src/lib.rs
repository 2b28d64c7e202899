//! The operator's side of a recovery: asks a node for the plan, has it confirmed, and carries it out step by step.
//!
//! `abidectl` and the simulation both run this code, each as an [`Operator`]. The nodes make the plan; see `recovery` in
//! `abide-node-operations`. Start at [`recover`].

mod advice;
mod confirmation;
mod metadata;
mod operator;
mod procedure;

pub use advice::{Advice, Comparison};
pub use confirmation::{changes, is_covered, moved_nodes};
pub use metadata::{best_server, is_abandoned};
pub use operator::{Operator, Progress, Recovered, Stop};
pub use procedure::{check, find_backups, recover};
