//! Counts completions, failures and durations by handler and deployment. These *figures* are kept in the memory of each
//! node, outside of the log.
//!
//! Start at [`Figures`] for the counts of one node, and at [`collect`] for those of the cluster. `series` has the
//! history of one handler, and `prometheus` writes the totals.

mod book;
mod prometheus;
mod ramps;
mod recent;
mod report;
mod series;

pub use self::book::{Ending, Figures, SeriesKey, Usage};
pub use self::ramps::{RampCount, Review};
pub use self::report::{Collected, Period, Query, Report, Series, collect};
