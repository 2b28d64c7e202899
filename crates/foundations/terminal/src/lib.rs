//! Output and prompts of the command-line tools `abide` and `abidectl`, so that both look the same.
//!
//! Data goes to stdout, everything else to stderr. Start at [`table`] and [`json_lines`]. [`Rows`] shows the result of
//! an SQL query, [`confirm`] asks before a change. All output passes [`escape`], because it contains the keys, errors
//! and payloads of users. A key within a sentence also needs [`inline`].

mod arguments;
mod confirm;
mod escape;
mod format;
mod headings;
pub mod manual;
mod rows;
mod streams;
mod style;
mod table;

pub use arguments::{arguments, exit_with, query};
pub use confirm::{Answer, can_ask, confirm, prompt};
pub use escape::{escape, inline, one_line};
pub use format::{count, duration, or_dash, short_duration, since, size, time, until};
pub use headings::{Heading, with_headings};
pub use rows::{Row, Rows};
pub use streams::{note_line, payload, piece, raw, redraw, report, report_unmasked, with_notes};
pub use style::{Style, TableStyle, TimeFormat, use_style};
pub use table::{json_line, json_lines, table};
