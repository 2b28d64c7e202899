//! Refuses a query whose planning would take long, before it begins.
//!
//! The memory limit and the timeout apply only to the execution. The planner replaces each name by what it stands for,
//! so a query that uses each name twice doubles with every line. The limits therefore apply to the query after that
//! replacement: [`check_statement`] does it for the names of `WITH`, and [`check_plan`] for those of columns.

mod columns;
mod constants;
mod statement;
mod text;

pub(crate) use self::columns::check_plan;
pub(crate) use self::constants::check_constants;
pub(crate) use self::statement::check_statement;
pub(crate) use self::text::check_text;
use crate::error::QueryError;

/// Maximum number of values, columns, operators and function calls.
const TERMS_MAX: u64 = 100_000;

fn check(what: &str, count: u64, max: u64) -> Result<(), QueryError> {
    if count <= max {
        return Ok(());
    }
    let counted = "if each name is replaced by its definition";
    Err(QueryError::Refused(format!("the query has more than {max} {what} {counted}; split it, or repeat less")))
}
