//! `abide sql`: runs a query through the admin API.

use std::time::Instant;

use abide_terminal::{count, note};

use crate::failure::Failure;
use crate::server::Server;

/// Returns the rows as a table or as JSON lines.
pub(crate) async fn run(server: &Server, query: &str, json: bool) -> Result<String, Failure> {
    let begun = Instant::now();
    let rows = server
        .table(query)
        .await
        .map_err(|failure| failure.advise(400, "run `abide sql 'show tables'` to see the tables"))?;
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
