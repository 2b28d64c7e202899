//! Runs the commands in the documentation.
//!
//! A [`Page`] is a Markdown file with commands and their expected output in `console` blocks. A [`Session`] runs them
//! in order, in a folder that looks like the repository and has its own cluster.

mod output;
mod page;
mod postgres;
mod session;

pub use output::differs;
pub use page::{Block, Command, Page};
pub use postgres::Postgres;
pub use session::Session;
