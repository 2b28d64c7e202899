//! `abide call`: calls a handler through the ingress.
//!
//! Start at [`run`]. [`progress`] says why a call takes long, and [`mistakes`] why the ingress does not know its
//! target.

mod mistakes;
mod progress;

use abide_terminal::note;
use reqwest::{RequestBuilder, Response};
use serde_json::{Value, json};

use self::progress::Identity;
use crate::arguments::{check_json, name_and_value, parts, text_or_stdin};
use crate::cli::Call;
use crate::failure::Failure;
use crate::legacy;
use crate::server::{Server, bytes, decode, parameters, route};

const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Calls the handler and returns its result.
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
            if !rejection.from_handler && legacy::rejects_key_of_workflow(&rejection.message) =>
        {
            send(request()?, Identity::Workflow).await
        }
        response => response,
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
