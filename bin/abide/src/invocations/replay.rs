//! `abide invocations export` and `replay`: bring an invocation to a local debugger.

use std::io;

use abide_input::text;
use abide_service_protocol::manifest;
use abide_service_protocol::replay::{DECLARE_IT, HEADER, NO_REPLAY, Probe, Recording, Verdict, can_replay, failed};
use abide_terminal::{json_lines, root_cause};
use reqwest::{Client, ClientBuilder, Method, RequestBuilder, Response, header};
use serde_json::{Value, json};

use crate::cli::Replay;
use crate::clients;
use crate::failure::Failure;
use crate::server::{Server, base, bytes, route};

pub(super) async fn export(server: &Server, id: &str) -> Result<String, Failure> {
    let path = route(&["api", "v1", "invocations", id, "export"]);
    let response = server.admin(Method::GET, &path, None).await?;
    Ok(format!("{}\n", String::from_utf8_lossy(&bytes(response).await?)))
}

/// Has no timeout, because the service may stand at a breakpoint.
pub(super) async fn replay(options: &Replay, json: bool) -> Result<String, Failure> {
    let unreadable = |source| Failure::Io { what: format!("read the export {}", options.file.display()), source };
    let content = std::fs::read(&options.file).and_then(|bytes| text::decode(&bytes));
    let recording = Recording::from_export(&content.map_err(unreadable)?);
    let recording = recording.map_err(|error| unreadable(io::Error::other(error)))?;
    let base = base(&options.at, 9080)?;
    let mut verdict = Verdict::Compatible;
    for probe in recording.probes() {
        verdict = send(&base, &recording, probe).await.unwrap_or_else(|error| Verdict::Unknown(root_cause(&error)));
        if verdict != Verdict::Compatible {
            break;
        }
    }
    report(&recording, verdict, json)
}

async fn send(base: &str, recording: &Recording, mut probe: Probe<'_>) -> reqwest::Result<Verdict> {
    let client = connect(base).await?;
    if replays_at(&client, base, recording).await == Some(false) {
        return Ok(Verdict::Unchecked);
    }
    let request = request(&client, base, recording).body(probe.body());
    let mut response = request.send().await.and_then(Response::error_for_status)?;
    loop {
        if let Some(verdict) = probe.read(response.chunk().await?) {
            return Ok(verdict);
        }
    }
}

/// Whether the handler replays, if the endpoint's manifest can be read and has it.
async fn replays_at(client: &Client, base: &str, recording: &Recording) -> Option<bool> {
    let response = client.get(format!("{base}/discover")).header(header::ACCEPT, manifest::ACCEPT).send().await.ok()?;
    let found: Value = response.json().await.ok()?;
    let service = found["services"].as_array()?.iter().find(|service| service["name"] == recording.service)?;
    let handler = service["handlers"].as_array()?.iter().find(|handler| handler["name"] == recording.handler)?;
    let [service, handler] =
        [service, handler].map(|described| serde_json::from_value(described["metadata"].clone()).unwrap_or_default());
    Some(can_replay(&service, &handler))
}

/// The request of a replay, without its body.
pub(crate) fn request(client: &Client, base: &str, recording: &Recording) -> RequestBuilder {
    let path = route(&["invoke", &recording.service, &recording.handler]);
    let content_type = recording.protocol.content_type();
    client
        .post(format!("{base}{path}"))
        .header(header::CONTENT_TYPE, content_type)
        .header(header::ACCEPT, content_type)
        .header("x-restate-invocation-id", recording.id.to_string())
        .header(HEADER, "true")
}

/// A client for HTTP/2 if the service has it. A harmless request finds that out, so that the handler runs only once.
async fn connect(base: &str) -> reqwest::Result<Client> {
    let client = clients::client([base], ClientBuilder::http2_prior_knowledge)?;
    match client.get(format!("{base}/health")).send().await {
        Ok(_) => Ok(client),
        Err(_) => clients::client([base], ClientBuilder::http1_only),
    }
}

fn report(recording: &Recording, verdict: Verdict, json: bool) -> Result<String, Failure> {
    let (name, step, reason, hint) = match verdict {
        Verdict::Compatible if recording.probes().is_empty() => {
            ("compatible", None, "the journal has no step, so nothing was sent".to_owned(), None)
        }
        Verdict::Compatible => ("compatible", None, "the handler has repeated all recorded steps".to_owned(), None),
        Verdict::OtherResult(difference) => ("compatible", Some(difference.step), difference.to_string(), None),
        Verdict::FailsAfterwards(code, message) => ("unknown", None, failed(code, &message), None),
        Verdict::Incompatible(difference) => (
            "incompatible",
            Some(difference.step),
            difference.to_string(),
            Some(difference.message).filter(|message| !message.is_empty()),
        ),
        Verdict::Unchecked => ("unknown", None, NO_REPLAY.to_owned(), None),
        Verdict::Unknown(reason) => ("unknown", None, reason, None),
        Verdict::Escaped(message) => {
            ("unknown", None, format!("the SDK sent {message}, so it may have executed a step; {DECLARE_IT}"), None)
        }
    };
    let line = if json {
        json_lines([
            json!({"invocation_id": recording.id.to_string(), "verdict": name, "step": step, "reason": reason}),
        ])
    } else {
        format!("{name}: {reason}\n")
    };
    if name == "compatible" {
        return Ok(line);
    }
    abide_terminal::piece(&line).map_err(Failure::Output)?;
    Err(Failure::Negative {
        message: "the journal did not pass the check".to_owned(),
        hint: hint.map(|message| format!("the SDK says: {message}")),
    })
}
