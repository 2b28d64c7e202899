//! Counts completions, failures and durations by handler and deployment, in the memory of the node and outside of the log.
//!
//! Start at [`Figures`]. [`series`] has the history of one handler, and [`prometheus`] writes the totals.

mod book;
mod prometheus;
mod series;

pub use book::Figures;
pub(crate) use book::{Subject, Usage};
