//! Brings the services at the source to a standstill, and lets them run again. Start at [`freeze`].
//!
//! Restate pauses queues instead of single delayed calls, and a pause is reliable only while its queue is idle. If a
//! running handler sends itself a call after the pause, Restate keeps starting the calls of that queue.

use std::time::{Duration, Instant};

use abide_terminal::note;
use futures::{TryStreamExt as _, stream};
use jiff::Timestamp;
use reqwest::Method;
use serde_json::json;

use super::group::{Service, Stage};
use super::source::{Id, REQUESTS_MAX, Source};
use super::{calls, unfinished};
use crate::failure::Failure;
use crate::server::route;

/// How long the running invocations may take to end, once the queues are paused.
const PATIENCE: Duration = Duration::from_secs(30);
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// A query reads one partition after the other, and does not see a call that is on its way between two.
const QUIET_ROUNDS: u32 = 2;
/// The queues that still start calls although they show as paused. Only a resume and another pause stop them.
const PAUSED_IN_VAIN: &str = "queue_is_paused and id in (select id from sys_scheduler)";

/// Returns when clients are refused, nothing runs, and no delayed call can start.
pub(super) async fn freeze(source: &Source, group: &[Service]) -> Result<(), Failure> {
    note!("closing the services in Restate");
    for service in group {
        set_public(source, service, false).await?;
    }
    let delayed = source.invocations(calls::CONDITION);
    let running = source.invocations(unfinished::CONDITION);
    let is_idle = format!("id not in (select vqueue_id from {running} and vqueue_id is not null)");
    let to_pause = format!("not queue_is_paused and {is_idle} and id in (select vqueue_id from {delayed})");
    // A handler that still runs can call an object whose queue is paused, or wake up in such a queue.
    let to_resume = format!(
        "queue_is_paused and id in (select id from sys_vqueues where stage = 'inbox' and entry_id in (select id from {running}))"
    );
    change_queues(source, &to_pause, "pause").await?;
    let deadline = Instant::now() + PATIENCE;
    let mut quiet_rounds = 0;
    while quiet_rounds < QUIET_ROUNDS {
        tokio::time::sleep(ROUND_INTERVAL).await;
        let has_resumed = change_queues(source, PAUSED_IN_VAIN, "resume").await? > 0;
        let has_paused = change_queues(source, &to_pause, "pause").await? > 0;
        let is_busy = source.count(&running).await? > 0;
        quiet_rounds = if has_resumed || has_paused || is_busy { 0 } else { quiet_rounds + 1 };
        if quiet_rounds == 0 && Instant::now() >= deadline {
            return Err(if is_busy { unfinished::refusal(source, unfinished::CONDITION).await? } else { never_idle() });
        }
        if is_busy {
            change_queues(source, &to_resume, "resume").await?;
        }
    }
    Ok(())
}

fn never_idle() -> Failure {
    Failure::Negative {
        message: "cannot pause the queues in Restate: their delayed calls follow each other too quickly".to_owned(),
        hint: Some("repeat the command; if it fails again, give those calls a longer delay".to_owned()),
    }
}

/// Fails if a handler has run since [`freeze`]. It may have changed what was copied.
pub(super) async fn check_standstill(source: &Source, last_end: Option<Timestamp>) -> Result<(), Failure> {
    if source.count(&source.invocations(unfinished::CONDITION)).await? == 0 && source.last_end().await? <= last_end {
        return Ok(());
    }
    Err(Failure::Negative {
        message: "another service has called these services in Restate during the move".to_owned(),
        hint: Some("repeat the command, which then names that service".to_owned()),
    })
}

/// Undoes [`freeze`].
pub(super) async fn thaw(source: &Source, group: &[Service]) -> Result<(), Failure> {
    if group.iter().all(|service| service.stage.is_open()) {
        return Ok(());
    }
    resume_queues(source).await?;
    for service in group {
        if service.stage == (Stage::Closed { was_public: true }) {
            set_public(source, service, true).await?;
        }
    }
    Ok(())
}

pub(super) async fn resume_queues(source: &Source) -> Result<(), Failure> {
    change_queues(source, "queue_is_paused", "resume").await.map(drop)
}

async fn set_public(source: &Source, service: &Service, is_public: bool) -> Result<(), Failure> {
    let body = json!({ "public": is_public });
    source.change(Method::PATCH, &route(&["services", &service.name]), Some(&body)).await.map(drop)
}

/// Returns the number of queues. Restate applies the changes a moment later.
async fn change_queues(source: &Source, condition: &str, verb: &str) -> Result<usize, Failure> {
    let query = format!("select id from sys_vqueue_meta where service_name in {} and {condition}", source.services);
    let queues = source.spool::<Id>(&query).await?;
    let total = queues.total;
    let change = |queue: Id| async move {
        source.change(Method::POST, &route(&["vqueues", &queue.id, verb]), None).await.map(drop)
    };
    stream::iter(queues).try_for_each_concurrent(REQUESTS_MAX, change).await?;
    Ok(total)
}
