//! Refuses a move after which work would be repeated or left behind. Start at [`can_move`].

use std::collections::BTreeSet;

use abide_terminal::{count, inline};
use serde::Deserialize;
use serde_json::Value;

use super::group::{Service, Stage};
use super::source::{Source, lacks_queues};
use super::{calls, stages, unfinished};
use crate::failure::Failure;
use crate::server::{Server, quote};

fn refusal(message: String, hint: impl Into<String>) -> Result<(), Failure> {
    Err(Failure::Negative { message, hint: Some(hint.into()) })
}

/// For a service that has moved, but is public at the source. Only the user knows which server has its current state.
pub(super) fn has_gone_back(name: &str, overwrite: bool) -> Result<(), Failure> {
    if overwrite {
        return Ok(());
    }
    refusal(
        format!("{name} has moved to Abide, but Restate accepts its calls again, as it does after each registration"),
        format!(
            "send {} to Restate; only if the service has gone back there, add `--overwrite`, which discards its state in Abide",
            closing_request(name)
        ),
    )
}

fn closing_request(name: &str) -> String {
    format!("`PATCH /services/{name}` with `{{\"public\": false}}`")
}

/// Changes nothing. `target` has the options with which a command reaches Abide.
pub(super) async fn can_move(
    abide: &Server,
    source: &Source,
    group: &[Service],
    overwrite: bool,
    target: &str,
) -> Result<(), Failure> {
    for service in group {
        is_idle_in_abide(abide, service, target).await?;
        is_ready(abide, source, service, overwrite).await?;
    }
    if source.count(&source.invocations(&format!("{} and vqueue_id is null", calls::CONDITION))).await? > 0 {
        return Err(lacks_queues());
    }
    has_no_subscription(source, group).await?;
    has_handlers_for_calls(source, group).await?;
    is_whole_group(abide, source, group).await
}

/// Such calls would continue with the moved state. A timer from a trial would then run beside the real one.
async fn is_idle_in_abide(abide: &Server, service: &Service, target: &str) -> Result<(), Failure> {
    let Service { name, in_abide, stage, .. } = service;
    if *stage != Stage::NotBegun || in_abide["ty"] == "Service" {
        return Ok(());
    }
    let from = format!("sys_invocation_status where target_service_name = {} and status <> 'completed'", quote(name));
    let unfinished = abide.count(&from).await?;
    if unfinished == 0 {
        return Ok(());
    }
    refusal(
        format!("Abide already has {} of {name}", count(unfinished, "unfinished invocation")),
        format!("run `abide invocations cancel --service {name}{target}`, and repeat the command"),
    )
}

async fn is_ready(abide: &Server, source: &Source, service: &Service, overwrite: bool) -> Result<(), Failure> {
    let Service { name, at_source, in_abide, stage } = service;
    let quoted = quote(name);
    if at_source["ty"] != in_abide["ty"] {
        let message = format!("{name} is a {} in Restate, but a {} in Abide", at_source["ty"], in_abide["ty"]);
        return refusal(message, "register the same code in both servers");
    }
    if stage.is_open() && at_source["public"] == false && in_abide["public"] == true {
        let message = format!("{name} is private in Restate, but clients could call it in Abide");
        let request = closing_request(name);
        return refusal(message, format!("send {request} to Abide; you can make it public after the move"));
    }
    let paused_queues = format!("sys_vqueue_meta where service_name = {quoted} and queue_is_paused and num_inbox > 0");
    if stage.is_open() && source.count(&paused_queues).await? > 0 {
        let message = format!("Restate has a paused queue of {name}, whose calls Abide would run");
        return refusal(
            message,
            format!("resume it, or cancel its calls; find it with `select id from {paused_queues}`"),
        );
    }
    if *stage != Stage::NotBegun || overwrite {
        return Ok(());
    }
    if abide.count(&format!("(select 1 from state where service_name = {quoted} limit 1)")).await? > 0 {
        return refusal(
            format!("Abide already has state of {name}"),
            "add `--overwrite` to replace it with that of Restate",
        );
    }
    Ok(())
}

async fn has_no_subscription(source: &Source, group: &[Service]) -> Result<(), Failure> {
    let listed = source.get("/subscriptions").await?;
    for subscription in listed["subscriptions"].as_array().into_iter().flatten() {
        let text = |field: &str| inline(subscription[field].as_str().unwrap_or_default());
        let sink = text("sink");
        if let Some(service) = group.iter().find(|service| sink.starts_with(&format!("service://{}/", service.name))) {
            let id = text("id");
            return refusal(
                format!("the subscription {id} of Restate sends the records of {} to {}", text("source"), service.name),
                format!("delete it there, and create it in Abide after the move, with its `group.id`: by default {id}"),
            );
        }
    }
    Ok(())
}

/// The names of the handlers that Abide has for a service.
pub(super) fn handlers_of(service: &Service) -> impl Iterator<Item = &str> {
    let handlers = service.in_abide["handlers"].as_array().into_iter().flatten();
    handlers.filter_map(|handler| handler["name"].as_str())
}

async fn has_handlers_for_calls(source: &Source, group: &[Service]) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Called {
        service: String,
        handler: String,
    }
    let query = format!(
        "select distinct target_service_name as service, target_handler_name as handler from {}",
        source.invocations(calls::CONDITION)
    );
    for Called { service, handler } in source.rows(&query).await? {
        let mut known = group.iter().filter(|known| known.name == service).flat_map(handlers_of);
        if !known.any(|known| known == handler) {
            let message = format!("Restate has delayed calls of {service}/{handler}, which Abide does not know");
            return refusal(message, "register code with that handler in Abide, or cancel the calls");
        }
    }
    Ok(())
}

/// A handler calls other services through the server that runs it. The retained invocations show who calls whom.
async fn is_whole_group(abide: &Server, source: &Source, group: &[Service]) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Calls {
        caller: String,
        callee: String,
        unfinished: usize,
    }
    let services = &source.services;
    let query = format!(
        "select invoked_by_service_name as caller, target_service_name as callee, \
         sum(case when status = 'completed' then 0 else 1 end) as unfinished from sys_invocation_status \
         where invoked_by = 'service' and (invoked_by_service_name in {services}) <> (target_service_name in {services}) \
         group by 1, 2 order by 1, 2"
    );
    let at_source = source.get("/services").await?;
    let in_abide: Value = abide.get("/services").await?;
    let find = |listed: &Value, name: &str| {
        listed["services"].as_array().into_iter().flatten().find(|service| service["name"] == name).cloned()
    };
    let mut reasons = Vec::new();
    let mut missing = BTreeSet::new();
    for Calls { caller, callee, unfinished } in source.rows(&query).await? {
        let is_caller_inside = group.iter().any(|service| service.name == caller);
        let other = if is_caller_inside { &callee } else { &caller };
        let Some(described) = find(&at_source, other) else {
            continue;
        };
        let has_moved = described["public"] == false && stages::read(abide, other).await? == Stage::Moved;
        // A service without state can run on both servers.
        let serves_both = described["ty"] == "Service" && find(&in_abide, other).is_some() && unfinished == 0;
        if !has_moved && !(is_caller_inside && serves_both) {
            reasons.push(format!("{caller} calls {callee}"));
            missing.insert(other.clone());
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let missing = Vec::from_iter(missing).join(" ");
    refusal(
        format!("these services have to move together: {}", reasons.join(", ")),
        format!("register {missing} in Abide too, and add {missing} to the command"),
    )
}

/// Fails if the source has work for services that have left it.
pub(super) async fn stays_moved(source: &Source) -> Result<(), Failure> {
    let condition = "status <> 'completed'";
    let left = source.count(&source.invocations(condition)).await?;
    if left == 0 {
        return Ok(());
    }
    unfinished::list(source, condition).await?;
    refusal(
        format!("Restate has received {} during or after the move", count(left, "call")),
        "move their callers too, or cancel these calls in Restate; then repeat the command",
    )
}
