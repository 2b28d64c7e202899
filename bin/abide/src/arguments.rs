//! Reads the arguments that several commands have: the name of a handler, headers, and JSON.

use std::io::Read as _;

use crate::failure::Failure;

/// Splits a target at its first and last slash, because a key can contain slashes.
pub(crate) fn parts(target: &str) -> Result<Vec<&str>, Failure> {
    let parts = target.split_once('/').map(|(service, rest)| {
        let (key, handler) = match rest.rsplit_once('/') {
            Some((key, handler)) => (Some(key), handler),
            None => (None, rest),
        };
        [Some(service), key, Some(handler)]
    });
    match parts {
        Some(parts @ [Some(service), _, Some(handler)]) if !service.is_empty() && !handler.is_empty() => {
            Ok(parts.into_iter().flatten().collect())
        }
        _ => Err(Failure::Usage {
            message: format!("invalid handler '{target}'"),
            hint: "use Service/handler or Service/key/handler; `abide services` lists them".to_owned(),
        }),
    }
}

/// The parts of a header such as `x-tenant: a`.
pub(crate) fn name_and_value(header: &str) -> Result<(&str, &str), Failure> {
    let parts = header.split_once(':').ok_or_else(|| Failure::Usage {
        message: format!("invalid header '{header}'"),
        hint: "use a header such as 'x-tenant: a'".to_owned(),
    });
    parts.map(|(name, value)| (name.trim(), value.trim()))
}

/// The text, or stdin if it is `-`.
pub(crate) fn text_or_stdin(text: &str) -> Result<String, Failure> {
    abide_input::text::decode(&bytes_or_stdin(text)?).map(String::from).map_err(Failure::Input)
}

/// Like [`text_or_stdin`], for a value that need not be text, and stays as it is.
pub(crate) fn bytes_or_stdin(text: &str) -> Result<Vec<u8>, Failure> {
    if text != "-" {
        return Ok(text.into());
    }
    let mut input = Vec::new();
    std::io::stdin().read_to_end(&mut input).map_err(Failure::Input)?;
    Ok(input)
}

/// Rejects text that is not JSON, with a hint about the likely mistake.
pub(crate) fn check_json(text: &str, what: &str) -> Result<(), Failure> {
    let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text) else {
        return Ok(());
    };
    // The column counts bytes from 1, and is that of the first wrong one.
    let start: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let (before, rest) = text.split_at(text.floor_char_boundary(start + error.column().saturating_sub(1)));
    let hint = match rest.chars().next() {
        Some('}' | ']') if before.trim_end().ends_with(',') => "remove the comma after the last item",
        Some('/' | '#') if rest.starts_with("//") || rest.starts_with("/*") || rest.starts_with("# ") => {
            "remove the comment; JSON has none"
        }
        Some('\'' | '“' | '”' | '‘' | '„') => {
            r#"write texts and names in plain double quotes, as in {"name": "Ada"}"#
        }
        Some('`') => "remove the fence of Markdown around the JSON",
        Some('N' | 'I') if rest.starts_with("NaN") || rest.starts_with("Infinity") => {
            "write null or a text in place of NaN and Infinity; JSON has neither"
        }
        Some(space) if space.is_whitespace() && !space.is_ascii() => {
            "replace the no-break space at that place with a normal one"
        }
        _ if error.is_eof() && text.trim_start().starts_with(['{', '[']) => "close each bracket and quotation mark",
        _ => r#"quote JSON for the shell; a text also needs double quotes, as in '"Ada"'"#,
    };
    Err(Failure::Usage { message: format!("invalid JSON in the {what}: {error}"), hint: hint.to_owned() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_key_can_contain_slashes() {
        assert_eq!(parts("Greeter/greet").unwrap(), ["Greeter", "greet"]);
        assert_eq!(parts("Counter/a/b/add").unwrap(), ["Counter", "a/b", "add"]);
        assert_eq!(parts("Counter//add").unwrap(), ["Counter", "", "add"]);
        for wrong in ["Greeter", "", "/greet", "Greeter/"] {
            assert!(parts(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_hint_names_the_mistake_in_json() {
        for (text, word) in [
            ("{\"é\": 1,}", "comma"),
            ("[\r\n  1,\r\n]", "comma"),
            ("// the order\n{}", "comment"),
            ("{\"a\": 1 /* one */}", "comment"),
            ("{} # none", "comment"),
            ("{'a': 1}", "double quotes, as in {"),
            ("{“a”: 1}", "double quotes, as in {"),
            ("{\"a\":\u{a0}1}", "no-break"),
            ("{\"a\": [1", "bracket"),
            ("```json\n1\n```", "Markdown"),
            ("[NaN]", "NaN"),
            ("[-Infinity]", "Infinity"),
            ("{a:1}", "shell"),
            ("", "shell"),
        ] {
            let hint = check_json(text, "input").unwrap_err().hint().unwrap();
            assert!(hint.contains(word), "{text}: {hint}");
        }
    }

    #[test]
    fn text_without_quotes_is_rejected_with_a_hint() {
        let failure = check_json("Ada", "input").unwrap_err();
        assert_eq!(failure.exit_code(), 2);
        assert!(failure.hint().unwrap().contains(r#"'"Ada"'"#));
    }
}
