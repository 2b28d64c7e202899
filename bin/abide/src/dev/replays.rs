//! Replays completed calls, to find handlers that are not deterministic before a failure does. Start at [`check`].
//!
//! The service gets the whole journal, as after a crash just before the end of the call. The replays of the admin API
//! add a barrier, at which SDKs log an error even for a correct handler.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_admin_types::deployments::{DetailedDeploymentResponse, HttpVersionName};
use abide_admin_types::services::ServiceMetadata;
use abide_service_protocol::replay::{DECLARE_IT, Probe, Recording, Verdict, can_replay};
use abide_service_protocol::{FrameDecoder, MessageType, decode_control, frame, proto};
use bytes::{Bytes, BytesMut};
use reqwest::Method;
use serde_json::Value;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::timeout;

use super::event::{CallEvent, Change, Event};
use crate::local::endpoint::Endpoint;
use crate::replayer;
use crate::server::{Server, quote, route};

/// A replay is abandoned after this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Replays the received calls one after another. A call that cannot be replayed is left out.
pub(super) async fn check(server: Server, mut calls: Receiver<CallEvent>, events: Sender<Event>) {
    let mut is_first = true;
    let mut escaped = BTreeSet::new();
    while let Some(call) = calls.recv().await {
        let Some(recording) = recording(&server, &call.id).await else {
            continue;
        };
        let handler = (recording.service.clone(), recording.handler.clone());
        let Some(endpoint) = endpoint(&server, &recording).await.filter(|_| !escaped.contains(&handler)) else {
            continue;
        };
        // Sending fails only when the program ends.
        if std::mem::take(&mut is_first) {
            let target = call.target.clone();
            let _ = events.send(Event::Replaying { target }).await;
        }
        let reason = match timeout(TIMEOUT, replay(&endpoint, &recording)).await {
            Ok(Some(Verdict::Incompatible(difference) | Verdict::OtherResult(difference))) => {
                format!("{difference} in a replay")
            }
            Ok(Some(Verdict::Escaped(_))) => {
                escaped.insert(handler);
                format!("it may have run a step again in a replay; {DECLARE_IT}")
            }
            _ => continue,
        };
        let change = Change::Nondeterministic { reason };
        let _ = events.send(Event::Call(CallEvent { change, ..call })).await;
    }
}

/// The journal of a call, if a replay of it is safe and can show something.
async fn recording(server: &Server, id: &str) -> Option<Recording> {
    let path = route(&["api", "v1", "invocations", id, "export"]);
    let export = server.admin(Method::GET, &path, None).await.ok()?;
    let recording = Recording::from_export(&export.text().await.ok()?).ok()?;
    (is_worth_replaying(&recording) && !has_secret_headers(server, id).await?).then_some(recording)
}

async fn replay(endpoint: &Endpoint, recording: &Recording) -> Option<Verdict> {
    let mut probe = recording.probes().pop()?;
    let request = replayer::request(&endpoint.client().ok()?, endpoint.base(), recording);
    let request = request.body(without_barrier(&probe, recording)?);
    let mut response = request.send().await.ok()?;
    loop {
        if let Some(verdict) = probe.read(response.chunk().await.ok()?) {
            return Some(verdict);
        }
    }
}

/// Whether the journal has steps and ends with the output. A run without a result could be executed again.
fn is_worth_replaying(recording: &Recording) -> bool {
    let entries = || recording.journal.iter();
    let count = |ty: MessageType| entries().filter(|entry| entry.ty == ty.code()).count();
    let mut commands = entries().filter(|entry| entry.is_command());
    let last = commands.next_back();
    last.is_some_and(|entry| entry.ty == MessageType::Output.code())
        && commands.count() > 1
        && count(MessageType::Run) == count(MessageType::RunCompletion)
}

/// An export lacks them, so the handler could rightly take other steps.
async fn has_secret_headers(server: &Server, id: &str) -> Option<bool> {
    let query = format!(
        "select id from sys_journal where id = {} and index = 0 and entry_json like '%abide-sealed.%'",
        quote(id)
    );
    Some(!server.rows::<Value>(&query).await.ok()?.is_empty())
}

/// Where the handler runs now. `None` if it does not replay.
async fn endpoint(server: &Server, recording: &Recording) -> Option<Endpoint> {
    let service: ServiceMetadata = server.get(&route(&["services", &recording.service])).await.ok()?;
    service
        .handlers
        .iter()
        .find(|handler| handler.name == recording.handler && can_replay(&service.metadata, &handler.metadata))?;
    let path = route(&["deployments", &service.deployment_id]);
    let DetailedDeploymentResponse { fields, .. } = server.get(&path).await.ok()?;
    Some(Endpoint {
        uses_http_11: fields.http_version == Some(HttpVersionName::Http11),
        ..Endpoint::parse(&fields.uri?).ok()?
    })
}

/// The first message of the probe, and the journal.
fn without_barrier(probe: &Probe<'_>, recording: &Recording) -> Option<Bytes> {
    let mut decoder = FrameDecoder::new(frame::DEFAULT_PAYLOAD_LENGTH_MAX);
    decoder.push(probe.body());
    let mut start: proto::Start = decode_control(&decoder.next_frame().ok()??).ok()?;
    start.known_entries = recording.journal.len().try_into().ok()?;
    let mut body = BytesMut::new();
    frame::put_message(MessageType::Start, &start, &mut body);
    for entry in &recording.journal {
        frame::put_entry(entry, &mut body);
    }
    Some(body.freeze())
}
