//! `abidectl sql`: runs a query on the connected node, regardless of its roles.

use std::time::Instant;

use abide_terminal::{Rows, note};

use crate::client::Node;
use crate::failure::Failure;
use crate::output;

/// Returns the rows as a table or as JSON lines.
pub(crate) async fn query(asked: &Node, text: &str, json: bool) -> Result<String, Failure> {
    let begun = Instant::now();
    let bytes = asked.query(text.to_owned()).await?;
    let rows: Rows = serde_json::from_slice(&bytes).map_err(|error| asked.refused(format!("invalid rows: {error}")))?;
    if json {
        return Ok(rows.into_json_lines());
    }
    let took = begun.elapsed().as_millis();
    // stdout is for rows only.
    note!("{}, {took} ms", output::count(rows.rows.len(), "row"));
    Ok(rows.to_table())
}
