//! `abide call`: calls a handler through the ingress.
//!
//! Start at [`run`]. [`progress`] says why a call takes long, and [`mistakes`] why the ingress does not know its
//! target.

mod mistakes;
mod progress;

use abide_terminal::{json_line, note};
use abide_types::content_type::without_parameters;
use reqwest::header::CONTENT_TYPE;
use reqwest::{RequestBuilder, Response};
use serde::de::IgnoredAny;
use serde_json::Value;

use self::progress::Identity;
use crate::arguments::{bytes_or_stdin, check_json, name_and_value, parts, text_or_stdin};
use crate::cli::Call;
use crate::failure::Failure;
use crate::json::{members, raw};
use crate::messages;
use crate::server::{Server, bytes, decode, parameters, route};

const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Calls the handler and returns its result. Prints a result itself if that is not JSON.
pub(crate) async fn run(server: &Server, call: &Call, json: bool) -> Result<String, Failure> {
    let parts = parts(&call.target)?;
    let sends = call.send || call.delay.is_some();
    let path = match call.scope.as_deref() {
        // A URL would lose this segment, and name another object.
        Some(scope @ ("." | "..")) => {
            return Err(Failure::Usage {
                message: format!("cannot call a handler in the scope '{scope}'"),
                hint: "use a scope other than `.` and `..`".to_owned(),
            });
        }
        Some(scope) => route(&["restate", "scope", scope, if sends { "send" } else { "call" }]) + &route(&parts),
        None if sends => route(&parts) + "/send",
        None => route(&parts),
    };
    let path = path + &parameters(&[("delay", call.delay.as_deref())]);
    let input = call.input.as_deref().map(|input| read_input(call, input)).transpose()?;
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
        if sent["status"] == "PreviouslyAccepted" {
            note!("nothing has started: this key was used before, by {id}");
            note!(
                "hint: run `abide invocations show {id}` to see its status and its steps; for another input, \
                 use another key, which repeats all steps"
            );
        }
        return Ok(if json { format!("{sent}\n") } else { format!("{id}\n") });
    }
    let id = response.headers().get("x-restate-id");
    let id = id.and_then(|id| id.to_str().ok()).map(str::to_owned);
    let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let has_json = content_type.is_some_and(is_json);
    let bytes = bytes(response).await?;
    if json {
        let mut output = members("result", &bytes);
        output.insert("invocation_id".to_owned(), raw(&id));
        return Ok(json_line(&output));
    }
    match str::from_utf8(&bytes) {
        Ok(text) if has_json && serde_json::from_str::<IgnoredAny>(text).is_ok() => {
            Ok(format!("{}\n", text.strip_suffix('\n').unwrap_or(text)))
        }
        _ => abide_terminal::raw(&bytes).map(|_| String::new()).map_err(Failure::Output),
    }
}

fn is_json(content_type: &str) -> bool {
    let media_type = without_parameters(content_type).to_lowercase();
    media_type == "application/json" || media_type.ends_with("+json")
}

fn content_type_of(call: &Call) -> Option<&str> {
    let mut headers = call.headers.iter().flat_map(|header| name_and_value(header));
    Some(headers.find(|(name, _)| name.eq_ignore_ascii_case(CONTENT_TYPE.as_str()))?.1)
}

/// JSON loses the byte order mark of an editor. Any other type stays as it is.
fn read_input(call: &Call, input: &str) -> Result<Vec<u8>, Failure> {
    match content_type_of(call) {
        Some(content_type) if is_json(content_type) => text_or_stdin(input).map(String::into_bytes),
        Some(_) => bytes_or_stdin(input),
        None => {
            let text = text_or_stdin(input)?;
            check_json(&text, "input")?;
            Ok(text.into_bytes())
        }
    }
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
            never = progress::report(server, call.scope.as_deref(), parts, identity) => match never {},
        }
    };
    let mut headers = call.headers.iter().flat_map(|header| name_and_value(header));
    let header = headers.find(|(name, _)| name.eq_ignore_ascii_case(IDEMPOTENCY_KEY));
    if let Some(key) = call.idempotency_key.as_deref().or(header.map(|(_, key)| key)) {
        return send(request()?, Identity::IdempotencyKey(key.to_owned())).await;
    }
    let key = format!("{:032x}", rand::random::<u128>());
    let keyed = request()?.header(IDEMPOTENCY_KEY, &key);
    match send(keyed, Identity::IdempotencyKey(key)).await {
        // Nothing has started. The run of a workflow needs no further key.
        Err(Failure::Rejected(rejection))
            if !rejection.from_handler && messages::rejects_key_of_workflow(&rejection.message) =>
        {
            send(request()?, Identity::Workflow).await
        }
        response => response,
    }
}

/// Adds the headers and the input.
fn with_content(mut request: RequestBuilder, call: &Call, input: Option<Vec<u8>>) -> Result<RequestBuilder, Failure> {
    if let Some(key) = &call.idempotency_key {
        request = request.header(IDEMPOTENCY_KEY, key);
    }
    for header in &call.headers {
        let (name, value) = name_and_value(header)?;
        request = request.header(name, value);
    }
    let Some(input) = input else {
        return Ok(request);
    };
    if content_type_of(call).is_some() {
        return Ok(request.body(input));
    }
    Ok(request.header("content-type", "application/json").body(input))
}
