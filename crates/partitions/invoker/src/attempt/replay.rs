//! Replays a stored journal against a deployment, to check whether its code is compatible.
//!
//! Nothing is stored, and no effect reaches a leader. Start at [`replay`].

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, ready};
use std::time::Duration;

use abide_clock::time_of_day;
use abide_encryption::LostHeaders;
use abide_schema::Schema;
use abide_service_protocol::replay::{HEADER, Probe, Recording, Verdict};
use abide_types::DeploymentId;
use http::HeaderValue;

use crate::api::{Attempt, AttemptId, PinnedDeployment};
use crate::attempt::head;
use crate::attempt::plan::{plan, request};
use crate::attempt::shared::Shared;
use crate::transport::exchange::Exchange;
use crate::transport::outgoing::Outgoing;

/// Replays a journal against a deployment, which must have the journal's handler and protocol version. Returns the
/// first verdict other than `Compatible`, if there is one. An error says why no verdict was reached.
pub(crate) async fn replay(
    shared: &Shared,
    deployment: DeploymentId,
    mut recording: Recording,
) -> Result<Verdict, String> {
    let decrypted = shared.options.secret_headers.decrypt(&mut recording.journal);
    if decrypted == Err(LostHeaders::OfCall) {
        return Err("a call in the journal has headers that another cluster has encrypted".to_owned());
    }
    let schema = shared.schema.borrow().clone();
    let attempt = attempt_of(&schema, deployment, &recording)?;
    let (plan, deployment) = plan(&schema, &attempt).map_err(|(error, _)| error.failure.message.clone())?;
    for probe in recording.probes() {
        let remote = shared.remote(&schema, deployment).await;
        let remote = remote.map_err(|error| error.to_string())?;
        let mut request = request(shared, &remote, &plan, &attempt);
        request.headers_mut().insert(HEADER, HeaderValue::from_static("true"));
        let exchange = Exchange::start(&remote, plan.http_version, request).await;
        let exchange = exchange.map_err(|error| error.to_string())?;
        match exchange_probe(exchange, probe, &recording).await? {
            Verdict::Compatible => {}
            verdict => return Ok(verdict),
        }
    }
    Ok(Verdict::Compatible)
}

/// Creates an attempt without a journal, which has just enough to plan the request and create its head.
fn attempt_of(schema: &Schema, deployment: DeploymentId, recording: &Recording) -> Result<Attempt, String> {
    let handler = schema.resolve_at(deployment, &recording.service, &recording.handler);
    let handler = handler.map_err(|error| error.to_string())?;
    if handler.service_kind.is_keyed() != recording.key.is_some() {
        return Err("the service has another type".to_owned());
    }
    Ok(Attempt {
        invocation: recording.id,
        awakeable_owner: recording.awakeable_owner,
        run: recording.run,
        attempt: AttemptId(0),
        target: handler.target(recording.key.clone()),
        idempotency_key: None,
        // The input of a recording already has its code version.
        pinned: Some(PinnedDeployment { deployment, protocol: recording.protocol.number(), code_version: None }),
        journal: Vec::new(),
        large_values: BTreeMap::new(),
        state: Vec::new(),
        partial_state: true,
        retry_count: 0,
        since_last_entry: Duration::ZERO,
        random_seed: recording.random_seed,
        scope: None,
        limit_key: None,
        state_machine: u32::MAX,
        trace: None,
        unanswered: None,
        runner: None,
        assignment: None,
        may_have_orphan: false,
        accepts_lost_headers: false,
        caller: abide_schema::Caller::Released,
    })
}

async fn exchange_probe(
    mut exchange: Exchange,
    mut probe: Probe<'_>,
    recording: &Recording,
) -> Result<Verdict, String> {
    let mut outgoing = Outgoing::from(probe.body());
    let mut is_sent = false;
    let mut has_head = false;
    let mut verdict = None;
    poll_fn(|cx| {
        // An endpoint can answer before it has read everything, so only the response tells whether sending has failed.
        is_sent = is_sent || exchange.poll_send(cx, &mut outgoing, true).is_ready();
        if !has_head {
            let head = ready!(exchange.poll_head(cx)).map_err(|error| error.to_string())?;
            has_head = true;
            head::check(head.status(), head.headers(), recording.protocol, time_of_day())
                .map_err(|error| error.failure.message.clone())?;
        }
        // Read the response to its end, because servers close a connection on which many streams are reset.
        loop {
            let piece = ready!(exchange.poll_data(cx)).transpose();
            let has_ended = !matches!(piece, Ok(Some(_)));
            if verdict.is_none() {
                verdict = probe.read(piece.map_err(|error| error.to_string())?);
            }
            if let Some(verdict) = verdict.take_if(|verdict| has_ended || matches!(verdict, Verdict::Escaped(_))) {
                return Poll::Ready(Ok(verdict));
            }
        }
    })
    .await
}
