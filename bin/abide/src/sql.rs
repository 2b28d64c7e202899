//! `abide sql`: runs a query through the admin API.

use std::time::Instant;

use abide_terminal::{count, note};

use crate::failure::Failure;
use crate::server::Server;

/// Returns the rows as a table or as JSON lines.
pub(crate) async fn run(server: &Server, query: &str, json: bool) -> Result<String, Failure> {
    let begun = Instant::now();
    let rows = server.table(query).await.map_err(|failure| failure.advise(400, hint(query)))?;
    if let Some(error) = &rows.error {
        // Incomplete rows could be mistaken for the result.
        return Err(Failure::Incomplete { error: error.clone() });
    }
    if json {
        return Ok(rows.into_json_lines());
    }
    // stdout is for rows only.
    let took = begun.elapsed().as_millis();
    note!("{}, {took} ms", count(rows.rows.len(), "row"));
    Ok(rows.to_table())
}

/// What to do about a query that the server has rejected.
fn hint(query: &str) -> &'static str {
    if query.contains('\u{a0}') {
        "replace the no-break spaces (U+00A0) between the words with normal ones"
    } else {
        "run `abide sql 'show tables'` to see the tables"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_from_a_web_page_gets_a_hint_about_its_spaces() {
        assert!(hint("select\u{a0}1").contains("no-break"));
        assert!(hint("select 1 from nothing").contains("show tables"));
    }
}
