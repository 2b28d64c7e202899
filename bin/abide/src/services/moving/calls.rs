//! Hands the delayed calls over: each is stored in Abide, and only then cancelled at the source. Start at [`hand_over`].

use std::collections::HashMap;

use abide_admin_types::Time;
use abide_admin_types::imports::ImportedCall;
use abide_service_protocol::{Command, MessageType, RawEntry};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use reqwest::{Method, StatusCode};
use serde::Deserialize;

use super::batch::{Batch, Ids, Named, count_changed, pairs, size_of_names, size_of_pairs};
use super::group::Summary;
use super::source::{REQUESTS_MAX, Source, at_source};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::server::{Server, Spool, hexadecimal, quote, retry, route};

pub(super) const CONDITION: &str = "status = 'scheduled'";
/// The calls that one query names.
const IDS_MAX: usize = 500;

#[derive(Deserialize)]
struct Row {
    #[serde(flatten)]
    named: Named,
    scheduled_start_at: Timestamp,
}

#[derive(Deserialize)]
struct Input {
    id: String,
    #[serde(deserialize_with = "hexadecimal")]
    raw: Bytes,
}

/// The queues of the calls must be paused at the source.
pub(super) async fn hand_over(abide: &Server, source: &Source, summary: &mut Summary) -> Result<(), Failure> {
    // Restate leaves `scheduled_start_at` empty in a query that names few columns.
    let rows = source.spool::<Row>(&format!("select * from {}", source.invocations(CONDITION))).await?;
    let mut progress = Progress::counting(rows.total, "delayed calls");
    let mut chunks = stream::iter(rows).chunks(IDS_MAX);
    while let Some(chunk) = chunks.next().await {
        let waiting = chunk.into_iter().map(|row| row.map(|row| (row.named.id.clone(), row)));
        let mut waiting = waiting.collect::<Result<HashMap<_, _>, _>>()?;
        let ids = Vec::from_iter(waiting.keys().map(|id| quote(id))).join(", ");
        let query = format!("select id, raw from sys_journal where id in ({ids}) and index = 0");
        let mut batch = Batch::default();
        for input in source.spool::<Input>(&query).await? {
            let input = input?;
            let Some(row) = waiting.remove(&input.id) else {
                continue;
            };
            let call = call_of(row, input)?;
            batch.bytes += size_of_names(&call.invocation) + size_of_pairs(&call.headers) + call.input_base64.len();
            batch.request.calls.push(call);
            if batch.is_full() || waiting.is_empty() {
                let ids = batch.send(abide).await?;
                let cancellations = Vec::from_iter(ids.iter().map(|ids| cancel(abide, source, ids)));
                stream::iter(cancellations).buffer_unordered(REQUESTS_MAX).try_collect::<()>().await?;
                summary.delayed_calls += ids.len();
                summary.changed_ids += count_changed(&ids);
                progress.add(ids.len(), "")?;
            }
        }
        if let Some(id) = waiting.keys().next() {
            return Err(unreadable(id));
        }
    }
    Ok(())
}

/// Removes the copies that an interrupted [`hand_over`] has stored, if their originals have run at the source since.
pub(super) async fn remove_outdated_copies(abide: &Server, source: &Source) -> Result<(), Failure> {
    // Both servers have the same table.
    let select = |condition: &str| format!("select {} from {}", Named::COLUMNS, source.invocations(condition));
    let copies = Spool::<Named>::of(abide, &select("status <> 'completed'")).await?;
    let mut chunks = stream::iter(copies).chunks(IDS_MAX);
    while let Some(chunk) = chunks.next().await {
        let copies = chunk.into_iter().collect::<Result<Vec<_>, _>>()?;
        let have_run: Vec<Named> = source.rows(&select(&originals_that_have_run(&copies))).await?;
        for copy in copies.iter().filter(|copy| have_run.iter().any(|original| copy.is_copy_of(original))) {
            remove_copy(abide, &copy.id).await?;
        }
    }
    Ok(())
}

/// Selects the originals by ID or by idempotency key. Another handler can have the same key, so compare each result.
fn originals_that_have_run(copies: &[Named]) -> String {
    let ids = Vec::from_iter(copies.iter().map(|copy| quote(&copy.id)));
    let keys = Vec::from_iter(copies.iter().filter_map(|copy| copy.idempotency_key.as_deref().map(quote)));
    let by_key = if keys.is_empty() { String::new() } else { format!(" or idempotency_key in ({})", keys.join(", ")) };
    format!("(id in ({}){by_key}) and running_at is not null", ids.join(", "))
}

fn call_of(row: Row, input: Input) -> Result<ImportedCall, Failure> {
    let entry = RawEntry { ty: MessageType::Input.code(), payload: input.raw };
    let Ok(Command::Input { headers, value }) = Command::decode(&entry) else {
        return Err(unreadable(&input.id));
    };
    Ok(ImportedCall {
        invocation: row.named.into(),
        start_at: Time(row.scheduled_start_at),
        headers: pairs(headers),
        input_base64: BASE64_STANDARD.encode(value),
    })
}

fn unreadable(id: &str) -> Failure {
    Failure::Negative {
        message: format!("Restate does not show the input of the delayed call {id}"),
        hint: Some(
            "repeat the command; if the call is named again, cancel it in Restate and send it to Abide".to_owned(),
        ),
    }
}

/// Removes a call from the source. If it has begun there after all, removes its copy instead, and fails.
async fn cancel(abide: &Server, source: &Source, ids: &Ids) -> Result<(), Failure> {
    let id = &ids.at_source;
    let path = route(&["invocations", id, "cancel"]);
    let has_begun = match retry(|| source.server.admin(Method::PATCH, &path, None)).await {
        Ok(response) => response.status() == StatusCode::ACCEPTED,
        // An earlier try of this request has cancelled it, or it has run.
        Err(failure) if failure.has_status(404) || failure.has_status(409) => {
            source.count(&source.invocations(&format!("id = {} and running_at is not null", quote(id)))).await? > 0
        }
        Err(failure) => return Err(at_source(failure)),
    };
    if !has_begun {
        return Ok(());
    }
    remove_copy(abide, &ids.in_abide).await?;
    Err(Failure::Negative {
        message: format!("the delayed call {id} has begun in Restate, so its copy was removed from Abide"),
        hint: Some(
            "check whether the cancellation has ended it there, resume no queue, and repeat the command".to_owned(),
        ),
    })
}

async fn remove_copy(abide: &Server, id: &str) -> Result<(), Failure> {
    for operation in ["kill", "purge"] {
        let path = route(&["invocations", id, operation]);
        match retry(|| abide.admin(Method::PATCH, &path, None)).await {
            Err(failure) if !failure.has_status(404) => return Err(failure),
            _ => {}
        }
    }
    Ok(())
}
