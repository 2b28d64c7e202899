//! The result of an SQL query, with columns in the order of the query.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::escape::escape;
use crate::table::{json_line, table, table_with};

/// The response to a query.
#[derive(Debug, Default, Deserialize)]
pub struct Rows {
    /// The rows. They can lack columns that are null.
    pub rows: Vec<Row>,
    /// Why the rows are incomplete, if the query failed after the first ones.
    pub error: Option<String>,
}

/// A row whose columns stay in the order of the query, and whose numbers keep their digits.
#[derive(Debug)]
pub struct Row(Vec<(String, Box<RawValue>)>);

impl Rows {
    /// One object per line, without the columns that are null.
    pub fn into_json_lines(self) -> String {
        let line = |row: Row| {
            let columns = row.0.into_iter().filter(|(_, value)| value.get() != "null");
            json_line(&columns.collect::<BTreeMap<_, _>>())
        };
        self.rows.into_iter().map(line).collect()
    }

    /// A table. Empty if there are no rows.
    pub fn to_table(&self) -> String {
        let columns = self.columns();
        if columns.is_empty() {
            return String::new();
        }
        let cells = self.rows.iter().map(|row| {
            let cell = |column: &&str| {
                let found = row.0.iter().find(|(name, _)| name == column);
                found.map_or_else(|| "-".to_owned(), |(_, value)| plain(value))
            };
            columns.iter().map(cell).collect()
        });
        // A single row, or the plan of a query, is what the user wants to read in full.
        if self.rows.len() == 1 || columns == ["plan_type", "plan"] {
            table_with(&columns, cells, |_, text| escape(text).into_owned())
        } else {
            table(&columns, cells)
        }
    }

    fn columns(&self) -> Vec<&str> {
        let mut columns: Vec<&str> = Vec::new();
        for row in &self.rows {
            // A row can lack its null columns.
            let mut at = 0;
            for (name, _) in &row.0 {
                match columns.iter().position(|column| column == name) {
                    Some(place) => at = place + 1,
                    None => {
                        columns.insert(at, name);
                        at += 1;
                    }
                }
            }
        }
        columns
    }
}

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;

        impl<'de> Visitor<'de> for InOrder {
            type Value = Row;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a row")
            }

            fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Row, M::Error> {
                let mut row = Vec::new();
                while let Some(column) = map.next_entry()? {
                    row.push(column);
                }
                Ok(Row(row))
            }
        }

        deserializer.deserialize_map(InOrder)
    }
}

fn plain(value: &RawValue) -> String {
    match serde_json::from_str::<Option<String>>(value.get()) {
        Ok(text) => text.unwrap_or_else(|| "-".to_owned()),
        Err(_) => value.get().to_owned(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn columns_keep_their_order_even_with_nulls() {
        let text = r#"{"rows":[{"z":1,"b":"x"},{"z":2,"a":[1],"b":null},{}]}"#;
        let rows: Rows = serde_json::from_str(text).unwrap();
        expect![[r#"
            z  a    b
            1  -    x
            2  [1]  -
            -  -    -
        "#]]
        .assert_eq(&rows.to_table());
        assert_eq!(Rows::default().to_table(), "");
    }
}
