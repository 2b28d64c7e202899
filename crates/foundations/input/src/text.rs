//! Decodes the files of users, and removes what editors, shells and clipboards add to a text. Start at [`decode`].

use std::borrow::Cow;
use std::path::Path;
use std::{fs, io};

use serde::de::DeserializeOwned;
use toml::de::DeTable;

const EXCERPT_CHARACTERS_MAX: usize = 100;

/// The text in the bytes of a file. They are UTF-8, unless a byte order mark says UTF-16. The mark is removed.
///
/// # Errors
/// The file has another encoding, which cannot be told from its bytes.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let line = text.lines().take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER)).count() + 1;
        let reason = format!("line {line} is not valid {}: save the text as UTF-8", encoding.name());
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    Ok(text)
}

/// Reads a file, and [decodes](decode) it.
///
/// # Errors
/// The file is unreadable, or has another encoding.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?).map(Cow::into_owned)
}

/// Like [`decode`], for a parser that judges other bytes itself: a key store is binary, and the comments in a PEM file
/// can have any encoding.
pub fn in_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    match decode(bytes) {
        Ok(Cow::Borrowed(text)) => Cow::Borrowed(text.as_bytes()),
        Ok(Cow::Owned(text)) => Cow::Owned(text.into_bytes()),
        Err(_) => Cow::Borrowed(bytes),
    }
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
    let quoted = shlex::Quoter::new().allow_nul(true).quote(text);
    quoted.expect("only a NUL can be refused").into_owned()
}

/// A token that may have been copied with the scheme of its header.
pub fn token(text: &str) -> &str {
    let text = unquoted(text);
    match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => text,
    }
}

/// Parses TOML. The error also names what text from a web page often has: an invisible character, or a code fence.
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
            None if line.starts_with("```") => format!("{error}this line is a fence of Markdown: remove it"),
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
            assert_eq!(decode(bytes).ok().as_deref(), Some("{}"));
            assert_eq!(&*in_utf8(bytes), b"{}");
        }
    }

    #[test]
    fn another_encoding_is_reported_with_its_line() {
        let reason = |bytes: &[u8]| decode(bytes).expect_err("the bytes are malformed").to_string();
        assert_eq!(reason(b"a = 1\r\n# M\xFCller"), "line 2 is not valid UTF-8: save the text as UTF-8");
        assert_eq!(reason(b"\xFF\xFE{"), "line 1 is not valid UTF-16LE: save the text as UTF-8");
        assert_eq!(&*in_utf8(b"\x30\x82\xFC"), b"\x30\x82\xFC");
    }

    #[test]
    fn a_shell_reads_a_quoted_word_as_one_argument() {
        let words = ["s3://bucket/a-b", "", "a b", "$HOME", "it's"].map(shell_word);
        assert_eq!(words, ["s3://bucket/a-b", "''", "'a b'", "'$HOME'", "\"it's\""]);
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
    fn an_error_names_what_was_copied_from_a_web_page() {
        for (text, cause) in [("a =\u{a0}1", "no-break space"), ("```toml\na = 1\n```", "fence of Markdown")] {
            let error = parse_toml::<toml::Table>(text).expect_err("the text is not TOML");
            assert!(error.contains(cause), "{error}");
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
