//! Copies the retained results of idempotency keys and workflows, and the promises of workflows. Start at [`copy`].

use std::collections::BTreeMap;
use std::time::Duration;

use abide_admin_types::Time;
use abide_admin_types::imports::{ImportedFailure, ImportedOutcome, ImportedPromise, ImportedResult};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures::{TryStreamExt as _, stream};
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use super::batch::{Batch, Named, count_changed, pairs, size_of_names, size_of_outcome};
use super::checks::handlers_of;
use super::group::{Service, Summary};
use super::source::{REQUESTS_MAX, Source, at_source};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::server::{ERROR_SOURCE, Server, Spool, bytes, decode, hexadecimal, quote, retry, route};

/// The clocks of the source's nodes, and a query that reads one partition after the other, differ by less.
const CLOCK_MARGIN: SignedDuration = SignedDuration::from_mins(1);
const OF_WORKFLOWS: &str = "target_service_ty = 'workflow'";

#[derive(Deserialize)]
pub(super) struct Row {
    #[serde(flatten)]
    named: Named,
    created_at: Timestamp,
    completed_at: Timestamp,
    completion_retention: SignedDuration,
}

/// Selects the results that a request to Abide could find.
pub(super) fn condition(group: &[Service]) -> String {
    let of_service = |service: &Service| {
        let handlers = Vec::from_iter(handlers_of(service).map(quote)).join(", ");
        let described = service.in_abide["handlers"].as_array().into_iter().flatten();
        let run = described.filter(|handler| handler["ty"] == "Workflow").find_map(|handler| handler["name"].as_str());
        let or_run = run.map(|run| format!(" or target_handler_name = {}", quote(run))).unwrap_or_default();
        format!(
            "(target_service_name = {} and (idempotency_key is not null and target_handler_name in ({handlers}){or_run}))",
            quote(&service.name)
        )
    };
    format!("status = 'completed' and ({})", Vec::from_iter(group.iter().map(of_service)).join(" or "))
}

async fn list(source: &Source, group: &[Service], part: &str) -> Result<Spool<Row>, Failure> {
    let from = source.invocations(&format!("{} and {part}", condition(group)));
    source
        .spool(&format!("select {}, created_at, completed_at, completion_retention from {from}", Named::COLUMNS))
        .await
}

/// The results that [`copy_early`] has copied: those before this time, except the ones of workflows.
#[derive(Clone, Copy)]
pub(super) struct Early(Timestamp);

impl Early {
    pub(super) const NONE: Self = Self(Timestamp::UNIX_EPOCH);

    fn condition(self) -> String {
        format!("(not ({OF_WORKFLOWS}) and completed_at < cast('{}' as timestamp))", self.0)
    }
}

pub(super) async fn copy_early(
    abide: &Server,
    source: &Source,
    group: &[Service],
    summary: &mut Summary,
) -> Result<Early, Failure> {
    let last_end = source.last_end().await?.and_then(|end| end.checked_sub(CLOCK_MARGIN).ok());
    let early = last_end.map_or(Early::NONE, Early);
    copy(abide, source, list(source, group, &early.condition()).await?, summary).await?;
    Ok(early)
}

pub(super) async fn list_rest(source: &Source, group: &[Service], early: Early) -> Result<Spool<Row>, Failure> {
    list(source, group, &format!("not {}", early.condition())).await
}

pub(super) async fn copy(
    abide: &Server,
    source: &Source,
    rows: Spool<Row>,
    summary: &mut Summary,
) -> Result<(), Failure> {
    let mut progress = Progress::counting(rows.total, "results");
    let mut results = stream::iter(rows).map_ok(|row| read(source, row)).try_buffer_unordered(REQUESTS_MAX);
    let mut batch = Batch::default();
    let mut is_over = false;
    while !is_over {
        match results.try_next().await? {
            Some(result) => {
                batch.bytes += size_of_names(&result.invocation) + size_of_outcome(&result.outcome);
                batch.request.results.push(result);
            }
            None => is_over = true,
        }
        if batch.is_full() || is_over {
            let ids = batch.send(abide).await?;
            summary.results += ids.len();
            summary.changed_ids += count_changed(&ids);
            progress.add(ids.len(), "")?;
        }
    }
    Ok(())
}

async fn read(source: &Source, row: Row) -> Result<ImportedResult, Failure> {
    let Row { named, created_at, completed_at, completion_retention } = row;
    let mut retention = Duration::try_from(completion_retention).unwrap_or_default();
    let outcome = match output(source, &named.id).await {
        // The source has deleted it since. Abide still has to learn of its expiry, which deletes the state of a workflow.
        Err(failure)
            if failure.has_status(404) && completed_at.duration_until(Timestamp::now()) >= completion_retention =>
        {
            retention = Duration::ZERO;
            ImportedOutcome::ValueBase64(String::new())
        }
        Err(failure) if failure.has_status(404) => {
            return Err(Failure::Negative {
                message: format!("the ingress of Restate does not have the result of {}", named.id),
                hint: Some("set `--from-ingress` to the ingress of Restate, and repeat the command".to_owned()),
            });
        }
        outcome => outcome.map_err(at_source)?,
    };
    Ok(ImportedResult {
        invocation: named.into(),
        created_at: Time(created_at),
        completed_at: Time(completed_at),
        retention_ms: u64::try_from(retention.as_millis()).unwrap_or(u64::MAX),
        outcome,
    })
}

/// The ingress has each result, also of a private service and without a journal.
async fn output(source: &Source, id: &str) -> Result<ImportedOutcome, Failure> {
    #[derive(Deserialize)]
    struct Body {
        code: u16,
        message: String,
        #[serde(default)]
        metadata: BTreeMap<String, String>,
    }
    let path = route(&["restate", "invocation", id, "output"]);
    let response = retry(|| source.server.result_at(&path)).await?;
    if response.headers().contains_key(ERROR_SOURCE) {
        let Body { code, message, metadata } = decode(response).await?;
        return Ok(ImportedOutcome::Failure(ImportedFailure { code, message, metadata: pairs(metadata) }));
    }
    Ok(ImportedOutcome::ValueBase64(BASE64_STANDARD.encode(bytes(response).await?)))
}

/// Also those without a run: an approval can arrive before its workflow has started.
pub(super) async fn copy_promises(abide: &Server, source: &Source) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Promise {
        scope: Option<String>,
        service_name: String,
        service_key: String,
        key: String,
        #[serde(default, deserialize_with = "hexadecimal")]
        completion_success_value: bytes::Bytes,
        completion_failure: Option<String>,
    }
    let query = format!(
        "select scope, service_name, service_key, key, completion_success_value, completion_failure from sys_promise \
         where service_name in {} and completed",
        source.services
    );
    let promises = source.spool::<Promise>(&query).await?;
    let mut progress = Progress::counting(promises.total, "promises");
    let mut batch = Batch::default();
    for promise in promises {
        let promise = promise?;
        let outcome = match &promise.completion_failure {
            Some(failure) => ImportedOutcome::Failure(rejection(failure)),
            None => ImportedOutcome::ValueBase64(BASE64_STANDARD.encode(&promise.completion_success_value)),
        };
        let Promise { scope, service_name: service, service_key: key, key: name, .. } = promise;
        batch.bytes += key.len() + name.len() + size_of_outcome(&outcome);
        batch.request.promises.push(ImportedPromise { service, key, scope, name, outcome });
        if batch.is_full() {
            progress.add(batch.len(), "")?;
            batch.send(abide).await?;
        }
    }
    batch.send(abide).await.map(drop)
}

/// Reads `[409 Conflict] message`, the only form in which the source shows why a promise was rejected.
fn rejection(text: &str) -> ImportedFailure {
    let parts = text.strip_prefix('[').and_then(|rest| rest.split_once("] "));
    let parsed = parts.and_then(|(code, message)| Some((code.split(' ').next()?.parse().ok()?, message)));
    let (code, message) = parsed.unwrap_or((500, text));
    ImportedFailure { code, message: message.to_owned(), metadata: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_keeps_its_code_and_its_message() {
        let read = |text| {
            let ImportedFailure { code, message, .. } = rejection(text);
            (code, message)
        };
        assert_eq!(read("[500 Internal] no [really] no"), (500, "no [really] no".to_owned()));
        assert_eq!(read("[422] "), (422, String::new()));
    }
}
