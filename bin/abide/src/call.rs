//! `abide call`: calls a handler through the ingress.
//!
//! Start at [`run`]. [`progress`] says why a call takes long, and [`mistakes`] why the ingress does not know its
//! target.

mod mistakes;
mod progress;

use std::io::Read as _;

use reqwest::{RequestBuilder, Response};
use serde_json::{Value, json};

use self::progress::Identity;
use crate::cli::Call;
use crate::failure::Failure;
use crate::server::{Server, bytes, decode, parameters, route};

const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Calls the handler and returns its result.
pub(crate) async fn run(server: &Server, call: &Call, json: bool) -> Result<String, Failure> {
    let parts = parts(&call.target)?;
    let mut path = route(&parts);
    let sends = call.send || call.delay.is_some();
    if sends {
        path.push_str("/send");
        path.push_str(&parameters(&[("delay", call.delay.as_deref())]));
    }
    let input = call.input.as_deref().map(text_or_stdin).transpose()?;
    let request = || with_content(server.request(&path), call, input.clone());
    let response =
        if sends { server.call(request()?).await } else { wait_for_result(server, call, &parts, request).await };
    let response = match response {
        Ok(response) => response,
        Err(failure) => return Err(mistakes::explain(server, &parts, failure).await),
    };
    if sends {
        let sent: Value = decode(response).await?;
        let id = sent["invocationId"].as_str().unwrap_or_default();
        return Ok(if json { format!("{sent}\n") } else { format!("{id}\n") });
    }
    let id = response.headers().get("x-restate-id");
    let id = id.and_then(|id| id.to_str().ok()).map(str::to_owned);
    let bytes = bytes(response).await?;
    let text = String::from_utf8_lossy(&bytes);
    if json {
        let result = serde_json::from_str(&text).unwrap_or_else(|_| Value::String(text.into()));
        let output = json!({ "invocation_id": id, "result": result });
        return Ok(format!("{output}\n"));
    }
    let end = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    Ok(format!("{text}{end}"))
}

/// Sends a call, and explains a long wait. The response has the id only at its end, so the id is derived from a key.
async fn wait_for_result(
    server: &Server,
    call: &Call,
    parts: &[&str],
    request: impl Fn() -> Result<RequestBuilder, Failure>,
) -> Result<Response, Failure> {
    let send = async |request, identity| {
        tokio::select! {
            response = server.call(request) => response,
            never = progress::report(server, parts, identity) => match never {},
        }
    };
    let mut headers = call.headers.iter().flat_map(|it| name_and_value(it));
    let header = headers.find(|(name, _)| name.eq_ignore_ascii_case(IDEMPOTENCY_KEY));
    if let Some(key) = call.idempotency_key.as_deref().or(header.map(|(_, key)| key)) {
        return send(request()?, Identity::IdempotencyKey(key.to_owned())).await;
    }
    let key = format!("{:032x}", rand::random::<u128>());
    let keyed = request()?.header(IDEMPOTENCY_KEY, &key);
    match send(keyed, Identity::IdempotencyKey(key)).await {
        // Nothing has started. The run of a workflow needs no further key.
        Err(Failure::Rejected(rejection))
            if !rejection.from_handler && rejection.message.contains("idempotency key with workflow") =>
        {
            send(request()?, Identity::Workflow).await
        }
        response => response,
    }
}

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

/// Adds the headers and the input.
fn with_content(mut request: RequestBuilder, call: &Call, input: Option<String>) -> Result<RequestBuilder, Failure> {
    if let Some(key) = &call.idempotency_key {
        request = request.header(IDEMPOTENCY_KEY, key);
    }
    let mut has_type = false;
    for header in &call.headers {
        let (name, value) = name_and_value(header)?;
        has_type |= name.eq_ignore_ascii_case("content-type");
        request = request.header(name, value);
    }
    let Some(input) = input else {
        return Ok(request);
    };
    if has_type {
        return Ok(request.body(input));
    }
    check_json(&input, "input")?;
    Ok(request.header("content-type", "application/json").body(input))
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
    if text != "-" {
        return Ok(text.trim_start_matches('\u{feff}').to_owned());
    }
    let mut input = Vec::new();
    let read = std::io::stdin().read_to_end(&mut input);
    read.and_then(|_| abide_input::text::decode(&input)).map_err(Failure::Input)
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
