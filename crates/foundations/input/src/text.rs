//! Removes what editors, shells and clipboards add to a text.

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use toml::de::DeTable;

const EXCERPT_CHARACTERS_MAX: usize = 100;

/// The content of a file in UTF-8, without a byte order mark. With such a mark, it can also be in UTF-16.
pub fn in_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    let (units, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xEF, 0xBB, 0xBF, rest @ ..] => return Cow::Borrowed(rest),
        [0xFF, 0xFE, rest @ ..] => (rest.as_chunks(), u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => (rest.as_chunks(), u16::from_be_bytes),
        _ => return Cow::Borrowed(bytes),
    };
    let (units, odd): (&[[u8; 2]], _) = units;
    match char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>() {
        Ok(text) if odd.is_empty() => Cow::Owned(text.into_bytes()),
        // Its parser reports the error.
        _ => Cow::Borrowed(bytes),
    }
}

/// Like [`in_utf8`], as a text.
pub fn decode(bytes: &[u8]) -> std::io::Result<String> {
    String::from_utf8(in_utf8(bytes).into_owned()).map_err(std::io::Error::other)
}

/// The text without white space and a pair of quotes around it.
pub fn unquoted(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let inner = |quote: char| {
        let inner = text.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then_some(inner)
    };
    inner('"').or(inner('\'')).unwrap_or(text)
}

/// The beginning of a text, for an error that quotes it.
pub fn excerpt(text: &str) -> String {
    // The start of a password could not be recognized without its end.
    let text = abide_types::credentials::masked_text(text);
    match text.char_indices().nth(EXCERPT_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into_owned(),
    }
}

/// The value of an HTTP header. Most clients send UTF-8, but `fetch` and Python send Latin-1, which is almost never
/// valid UTF-8.
pub fn of_header(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(bytes.iter().copied().map(char::from).collect()),
    }
}

/// The text as one argument of a command that users copy into a shell.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "+-./:@_".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// A token that may have been copied with the scheme of its header.
pub fn token(text: &str) -> &str {
    let text = unquoted(text);
    match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => text,
    }
}

/// Parses TOML. The error also names an invisible character in its line, which text from a web page often has.
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let before = text.get(..error.span().map_or(0, |span| span.start)).unwrap_or_default();
        let line = text.lines().nth(before.matches('\n').count()).unwrap_or_default();
        let is_invisible = |character: &char| {
            !character.is_ascii() && character.is_whitespace() || matches!(character, '\u{200b}' | '\u{feff}')
        };
        match line.chars().find(is_invisible).map(u32::from) {
            Some(0xA0) => format!("{error}this line has a no-break space (U+00A0): replace it with a normal one"),
            Some(code) => format!("{error}this line has the invisible character U+{code:04X}: replace it with a space"),
            None => error.to_string(),
        }
    })
}

/// The line of a key in a TOML file, or else of the last table on its `path`. `None` if the file lacks the first part.
pub fn line_of<'a>(toml: &str, path: impl IntoIterator<Item = &'a str>) -> Option<usize> {
    let root = DeTable::parse(toml).ok()?;
    let mut table = Some(root.get_ref());
    let mut start = None;
    for name in path {
        let mut entries = table.into_iter().flatten();
        let is_it = |key: &str| crate::names::is_same(key, name);
        let Some((key, value)) = entries.find(|(key, _)| is_it(key.get_ref())) else {
            break;
        };
        table = value.get_ref().as_table();
        start = Some(key.span().start);
    }
    Some(toml.get(..start?)?.matches('\n').count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_of_the_byte_order_are_removed() {
        for bytes in [&b"{}"[..], b"\xEF\xBB\xBF{}", b"\xFF\xFE{\0}\0", b"\xFE\xFF\0{\0}"] {
            assert_eq!(&*in_utf8(bytes), b"{}");
        }
        assert!(decode(b"\xFF\xFE{").is_err());
    }

    #[test]
    fn headers_are_in_utf8_or_else_in_latin_1() {
        assert_eq!(of_header("Müller 张三".as_bytes()), "Müller 张三");
        assert_eq!(of_header(b"M\xFCller"), "Müller");
    }

    #[test]
    fn a_copied_token_loses_its_surroundings() {
        for text in ["abc", "abc\r\n", "Bearer abc", "\"bearer  abc\"", "\u{feff}abc"] {
            assert_eq!(token(text), "abc");
        }
    }

    #[test]
    fn keys_are_found_in_any_spelling() {
        let file = "a = 1\n[b]\n\ntime_zone = 2\n";
        assert_eq!(line_of(file, ["b", "time-zone"]), Some(4));
        assert_eq!(line_of(file, ["b", "missing"]), Some(2));
        assert_eq!(line_of(file, ["c"]), None);
    }
}
