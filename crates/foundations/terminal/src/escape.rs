//! Makes the text of users harmless for terminals. Start at [`escape`].

use std::borrow::Cow;
use std::fmt::Write as _;

/// The characters of a key or a name in a sentence or a column.
pub(crate) const NAME_CHARACTERS_MAX: usize = 120;
/// The characters of a line in a message.
pub(crate) const LINE_CHARACTERS_MAX: usize = 2000;

/// A key, a target or another name of a user as a part of a line: escaped, without line breaks, and not too long.
pub fn inline(text: &str) -> String {
    one_line(text, NAME_CHARACTERS_MAX)
}

/// Like [`inline`], with up to `length` characters of the text.
pub fn one_line(text: &str, length: usize) -> String {
    let line = escape(&cut(text, length)).into_owned();
    line.replace('\n', "\\n").replace('\t', "\\t")
}

/// Like [`escape`], for a message that can quote a text of any length.
pub(crate) fn message(text: &str) -> String {
    let lines = text.split('\n').map(|line| cut(line, LINE_CHARACTERS_MAX));
    escape(&lines.collect::<Vec<_>>().join("\n")).into_owned()
}

/// Leaves out the middle of a long text, because its end tells keys apart and names the handler of a target.
fn cut(text: &str, length: usize) -> Cow<'_, str> {
    let mut starts = text.char_indices().map(|(at, _)| at);
    let head = starts.nth(length - length / 3);
    let tail = starts.nth_back(length / 3 - 1);
    match head.zip(tail) {
        Some((head, tail)) => Cow::Owned(format!("{}…{}", &text[..head], &text[tail..])),
        None => Cow::Borrowed(text),
    }
}

/// Replaces the characters that control a terminal or reorder its text by escapes such as `\u001b`. Line feeds and
/// tabs stay. JSON keeps its meaning, because the escapes are those of its strings.
pub fn escape(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) {
            // Writing to a string does not fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

fn is_control(character: char) -> bool {
    match character {
        '\n' | '\t' => false,
        // Unicode's separators of lines and paragraphs, and its controls for bidirectional text.
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        _ => character.is_control(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOSTILE: &str = "\u{1b}[31mRED\u{1b}]0;title\u{7} \u{9b}31m \r\u{202e}abc\u{7f}";

    #[test]
    fn control_characters_become_escapes() {
        let escaped = r"\u001b[31mRED\u001b]0;title\u0007 \u009b31m \u000d\u202eabc\u007f";
        assert_eq!(escape(HOSTILE), escaped);
        assert_eq!(escape(escaped), escaped);
        let plain = "a\tb\nGrüße, שלום, 👩\u{200d}💻";
        assert_eq!(escape(plain), plain);
    }

    #[test]
    fn a_name_stays_on_its_line_and_keeps_both_ends() {
        assert_eq!(inline("a\nb\t\u{202e}c"), r"a\nb\t\u202ec");
        let longest = "ü".repeat(NAME_CHARACTERS_MAX);
        assert_eq!(inline(&longest), longest);
        let long = inline(&format!("Cart/{}/add", "ü".repeat(60_000)));
        assert!(long.starts_with("Cart/ü") && long.contains('…') && long.ends_with("ü/add"));
        assert_eq!(long.chars().count(), NAME_CHARACTERS_MAX + 1);
    }

    #[test]
    fn a_message_keeps_its_lines_but_not_their_length() {
        let shown = message(&format!("a\n{}\nb", "x".repeat(60_000)));
        let lengths: Vec<usize> = shown.lines().map(|line| line.chars().count()).collect();
        assert_eq!(lengths, [1, LINE_CHARACTERS_MAX + 1, 1]);
    }

    #[test]
    fn json_keeps_its_meaning() {
        let value = json!({ HOSTILE: [HOSTILE, "\\\u{202e}"] });
        let text = value.to_string();
        let escaped = escape(&text);
        assert!(escaped.is_ascii());
        assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap(), value);
    }
}
