//! Runs the commands in the documentation.
//!
//! A [`Page`] is a Markdown file with commands and their expected output in `console` blocks. A [`Session`] runs them
//! in order, in a folder that looks like the repository and has its own cluster. [`Session::follow`] also saves the
//! files of a page, as a reader would.

mod output;
mod page;
mod postgres;
mod reader;
mod session;

pub use output::differs;
pub use page::{Action, Block, Command, Page};
pub use postgres::Postgres;
pub use session::Session;
