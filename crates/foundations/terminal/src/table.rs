//! Tables for people and JSON lines for programs.

use std::fmt::Write as _;

use comfy_table::{Table, presets};
use serde::Serialize;
use serde_json::Value;

use crate::escape::{NAME_CHARACTERS_MAX, one_line};
use crate::style;

/// The characters of a cell in the last column, which has the explanations and moves no other column.
const LAST_CHARACTERS_MAX: usize = 500;

/// A table with one line for each row. Long cells are cut. The compact style separates columns by two spaces.
pub fn table(header: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let cell = |column: usize, text: &str| {
        if column + 1 < header.len() {
            one_line(text, NAME_CHARACTERS_MAX)
        } else {
            one_line(text, LAST_CHARACTERS_MAX)
        }
    };
    table_with(header, rows, cell)
}

/// A table whose texts pass `cell` with the index of their column. It has to escape them.
pub(crate) fn table_with(
    header: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
    cell: impl Fn(usize, &str) -> String,
) -> String {
    let borders = style::has_borders();
    let mut table = Table::new();
    table.load_style(if borders { presets::UTF8_FULL_CONDENSED } else { presets::NOTHING });
    table.set_header(header.iter().enumerate().map(|(at, name)| cell(at, name)));
    for row in rows {
        table.add_row(row.iter().enumerate().map(|(at, text)| cell(at, text)));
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

/// One line of JSON. Unlike a [`Value`], a part that is a [`RawValue`](serde_json::value::RawValue) keeps each digit.
pub fn json_line(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).expect("the names of all members are texts");
    let mut line = String::with_capacity(json.len() + 1);
    let mut is_in_text = false;
    let mut is_escaped = false;
    // A raw value also keeps its line breaks and indentation.
    for character in json.chars() {
        is_in_text ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        if is_in_text || !character.is_ascii_whitespace() {
            line.push(character);
        }
    }
    line + "\n"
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
    fn a_row_is_one_short_line() {
        let row = |key: String| vec![key, "x".to_owned()];
        let text = table(&["KEY", "B"], ["a\nb".to_owned(), "k".repeat(60_000)].map(row));
        let widths: Vec<usize> = text.lines().map(|line| line.chars().count()).collect();
        assert_eq!(widths, [NAME_CHARACTERS_MAX + 4; 3]);
    }

    #[test]
    fn columns_are_as_wide_as_their_escapes() {
        let text = table(&["A", "B"], [vec!["\r".to_owned(), "x".to_owned()]]);
        assert_eq!(text, "A       B\n\\u000d  x\n");
    }
}
