//! `abide invocations export` and `replay`: bring an invocation to a local debugger.

use std::io;

use abide_input::text;
use abide_journal_check::{Doubts, Facts, doubts_of};
use abide_service_protocol::replay::{DECLARE_IT, NO_REPLAY, Recording, Verdict, can_replay, failed};
use abide_terminal::{json_lines, note};
use reqwest::Method;
use serde_json::json;

use crate::cli::Replay;
use crate::failure::Failure;
use crate::replayer::{Replayer, RequestError};
use crate::server::{Server, base, bytes, route};

pub(super) async fn export(server: &Server, id: &str) -> Result<String, Failure> {
    let path = route(&["api", "v1", "invocations", id, "export"]);
    let response = server.admin(Method::GET, &path, None).await?;
    Ok(format!("{}\n", String::from_utf8_lossy(&bytes(response).await?)))
}

pub(super) async fn replay(options: &Replay, json: bool) -> Result<String, Failure> {
    let unreadable = |source| Failure::Io { what: format!("read the export {}", options.file.display()), source };
    let content = text::read(&options.file);
    let export = Facts::from_export(&content.map_err(unreadable)?);
    let (recording, facts) = export.map_err(|error| unreadable(io::Error::other(error)))?;
    let base = base(&options.at, 9080)?;
    let verdict = send(&base, &recording).await;
    if let (Ok(verdict), Some(facts)) = (&verdict, &facts) {
        warn(&recording, facts, verdict);
    }
    report(&recording, verdict.unwrap_or_else(|error| Verdict::Unknown(error.explained())), json)
}

async fn send(base: &str, recording: &Recording) -> Result<Verdict, RequestError> {
    if recording.probes().is_empty() {
        return Ok(Verdict::Compatible);
    }
    let replayer = Replayer::connect(base).await?;
    if replays_at(&replayer, recording).await == Some(false) {
        return Ok(Verdict::Unchecked);
    }
    replayer.replay(recording).await
}

/// Whether the handler replays, if the endpoint's manifest can be read and has it.
async fn replays_at(replayer: &Replayer, recording: &Recording) -> Option<bool> {
    let manifest = replayer.discover().await.ok()?.manifest;
    let service = manifest.services.iter().find(|service| service.name == recording.service)?;
    let handler = service.handlers.iter().find(|handler| handler.name == recording.handler)?;
    Some(can_replay(&service.metadata, &handler.metadata))
}

/// Says why the verdict can be wrong.
fn warn(recording: &Recording, facts: &Facts, verdict: &Verdict) {
    if facts.may_be_due_to_removed_header(verdict) {
        note!("warning: the export lacks a secret header, which can be the cause of this result");
    }
    if *verdict == Verdict::Compatible && !facts.is_completed {
        let mut doubts = Doubts::default();
        doubts.add(&recording.service, &recording.handler, &doubts_of(recording, facts));
        doubts.warnings().iter().for_each(|warning| note!("warning: {warning}"));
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
