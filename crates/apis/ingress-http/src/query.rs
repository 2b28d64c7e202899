//! Percent-decoding and query parameters.

use std::borrow::Cow;
use std::str::Utf8Error;

use percent_encoding::percent_decode_str;

/// Decodes a segment of a path. A `%` without two hexadecimal digits is kept.
pub(crate) fn decode_segment(text: &str) -> Result<Cow<'_, str>, Utf8Error> {
    percent_decode_str(text).decode_utf8()
}

/// The value of the first parameter with this name, ignoring case. Invalid UTF-8 becomes the replacement character,
/// which the parsers of all parameters reject.
pub(crate) fn parameter<'a>(query: Option<&'a str>, name: &str) -> Option<Cow<'a, str>> {
    let mut pairs = form_urlencoded::parse(query?.as_bytes());
    pairs.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn segments_and_values_are_decoded() {
        let table = [
            ("abc", "abc"),
            ("a%20b", "a b"),
            ("a%2Fb%2fc", "a/b/c"),
            ("a+b", "a+b"),
            ("%C3%A4", "ä"),
            ("100%", "100%"),
            ("%zz%4", "%zz%4"),
        ];
        for (text, expected) in table {
            assert_eq!(decode_segment(text).unwrap(), expected);
        }
        assert!(decode_segment("%ff").is_err());
        assert_eq!(parameter(Some("delay=1h+2m%201s"), "delay").unwrap(), "1h 2m 1s");
    }

    #[test]
    fn parameters_are_found_by_name() {
        let query = Some("a=1&DeLay=1h+2m&delay=3");
        assert_eq!(parameter(query, "delay").unwrap(), "1h 2m");
        assert_eq!(parameter(query, "b"), None);
        assert_eq!(parameter(Some("delay"), "delay").unwrap(), "");
        assert_eq!(parameter(None, "delay"), None);
    }
}
