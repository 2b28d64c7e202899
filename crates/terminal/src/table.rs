//! Tables for people and JSON lines for programs.

use std::fmt::Write as _;

use comfy_table::{Table, presets};
use serde_json::Value;

use crate::escape::escape;
use crate::style;

/// A table. The compact style separates columns by two spaces.
pub fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let borders = style::has_borders();
    let mut table = Table::new();
    table.load_preset(match borders {
        true => presets::UTF8_FULL_CONDENSED,
        false => presets::NOTHING,
    });
    // Before the widths of the columns are computed.
    let cell = |text: &str| escape(text).into_owned();
    table.set_header(header.iter().map(|name| cell(name)));
    for row in rows {
        table.add_row(row.iter().map(|text| cell(text)));
    }
    if !borders {
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
    }
    let mut text = String::new();
    for line in table.lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// One object per line.
pub fn json_lines(values: impl IntoIterator<Item = Value>) -> String {
    let mut text = String::new();
    for value in values {
        // Writing to a string does not fail.
        let _ = writeln!(text, "{value}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_have_no_trailing_spaces() {
        let text = table(&["A", "LONG"], [vec!["value".to_owned(), "x".to_owned()]]);
        assert_eq!(text, "A      LONG\nvalue  x\n");
    }

    #[test]
    fn columns_are_as_wide_as_their_escapes() {
        let text = table(&["A", "B"], [vec!["\r".to_owned(), "x".to_owned()]]);
        assert_eq!(text, "A       B\n\\u000d  x\n");
    }
}
