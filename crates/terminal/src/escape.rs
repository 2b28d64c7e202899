//! Makes the text of users harmless for terminals. Start at [`escape`].

use std::borrow::Cow;
use std::fmt::Write as _;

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
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
            true
        }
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
    fn json_keeps_its_meaning() {
        let value = json!({ HOSTILE: [HOSTILE, "\\\u{202e}"] });
        let text = value.to_string();
        let escaped = escape(&text);
        assert!(escaped.is_ascii());
        assert_eq!(serde_json::from_str::<Value>(&escaped).unwrap(), value);
    }
}
