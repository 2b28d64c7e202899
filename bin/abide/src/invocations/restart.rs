//! `abide invocations restart`: runs completed invocations again, from the beginning, from a step, or as a repair.

use std::io::IsTerminal as _;

use abide_admin_types::invocations::{RestartAsNewInvocationResponse, Succeeded};
use abide_terminal::{json_lines, note, report};
use futures::TryFutureExt as _;
use reqwest::Method;

use super::change::{Action, Terms, announce, change_matches, outcome, read_plan, send_batch};
use super::conditions::with_ids;
use super::details::Invocation;
use super::names::{Purpose, resolve};
use super::{explain, from_step};
use crate::cli::{Cli, Filter, Restart};
use crate::deployments::names::chosen;
use crate::failure::{Failure, confirm};
use crate::server::{Server, decode, parameters, route};

/// Starts the new invocation and returns its id. With conditions, it restarts all matches.
pub(super) async fn restart(server: &Server, options: &Restart, cli: &Cli) -> Result<String, Failure> {
    let deployment = chosen(server, options.deployment.deployment.as_deref()).await?;
    let accept = (!options.accept.is_empty()).then(|| options.accept.join(","));
    let terms = Terms { deployment: deployment.as_deref(), accept: accept.as_deref() };
    let action = if options.repair { Action::Repair(terms) } else { Action::Restart(terms) };
    let Some(name) = &options.id else {
        let filter = options.filter.clone();
        return match &options.from {
            Some(step) => restart_incident(server, step, options, terms, cli).await,
            None if options.dry_run => show_plan(server, filter, action, cli).await,
            None => change_matches(server, filter, action, cli).await,
        };
    };
    let id = &resolve(server, name, options.filter.scope.as_deref(), Purpose::Change).await?;
    let status = Invocation::load(server, id).await?.status;
    let only = Filter { search: Some(id.clone()), status: Some(status), ..Filter::default() };
    if options.dry_run && options.from.is_none() {
        return show_plan(server, only, action, cli).await;
    } else if options.repair {
        return repair(server, id, &only, terms, cli).await;
    }
    if !options.accept.iter().any(|reason| reason == "restarted") {
        check_successor(server, id).await?;
    }
    let mut from = None;
    if let Some(step) = &options.from {
        let (kept, lines) = from_step::plan(server, id, step).await?;
        if options.dry_run {
            return Ok(from_step::dry_run(&lines, cli.json));
        }
        lines.iter().for_each(|line| note!("{line}"));
        from = Some(kept);
    }
    let new_invocation_id = send(server, id, from, options.force, terms).await?;
    if new_invocation_id == *id {
        note!("the workflow continues under its key; its state and resolved promises stay as they are");
    }
    Ok(started(new_invocation_id, cli))
}

/// Fails if the invocation only looks failed, because a restart has taken over its work.
async fn check_successor(server: &Server, id: &str) -> Result<(), Failure> {
    let link = explain(server, id).await?.links.into_iter().next();
    if link.as_ref().is_some_and(|link| link.dismissed.is_some()) {
        note!("warning: {id} was dismissed or cancelled after its failure");
    }
    let Some(successor) = link.filter(|link| link.superseded == Some(true)).and_then(|link| link.restarted_as) else {
        return Ok(());
    };
    Err(Failure::Negative {
        message: format!("{id} was restarted before, as {successor}, which runs or has succeeded"),
        hint: Some(format!("run `abide invocations show {successor}`; to do its work twice, add `--accept restarted`")),
    })
}

/// Restarts all invocations of an incident from a step, one by one in the order in which they have failed.
async fn restart_incident(
    server: &Server,
    step: &str,
    options: &Restart,
    terms: Terms<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    let (restarts, lines) = from_step::plan_incident(server, options, step).await?;
    if options.dry_run {
        return Ok(from_step::dry_run(&lines, cli.json));
    }
    confirm(&lines, cli.yes || restarts.is_empty())?;
    let mut done = String::new();
    let mut failed = 0;
    for (id, kept) in &restarts {
        // Another operator may have been faster while this one was asked.
        let restarted = check_successor(server, id).and_then(|()| send(server, id, Some(*kept), options.force, terms));
        match restarted.await {
            Ok(new) => done.push_str(&started(new, cli)),
            Err(failure) => {
                report(&failure, failure.hint().as_deref());
                failed += 1;
            }
        }
    }
    outcome(done, failed, restarts.len())
}

/// Restarts one invocation, which keeps its entries up to `from`. Returns the id under which it continues.
async fn send(server: &Server, id: &str, from: Option<u32>, force: bool, terms: Terms<'_>) -> Result<String, Failure> {
    let query = parameters(&[
        ("from", from.map(|index| index.to_string()).as_deref()),
        ("deployment", terms.deployment),
        ("force", force.then_some("true")),
        ("accept", terms.accept),
    ]);
    let path = route(&["invocations", id, "restart-as-new"]) + &query;
    let response = server.admin(Method::PATCH, &path, None).await;
    let response = response.map_err(|failure| {
        failure
            .advise(409, format!("run `abide invocations cancel {id}` first, or wait until it has ended"))
            .advise(400, format!("run `abide invocations show {id}` to see what it has done"))
            .advise(410, "call the handler again with `abide call`")
            .advise(
                422,
                format!("a workflow continues only after a failure, with `abide invocations restart {id} --repair`"),
            )
    })?;
    let RestartAsNewInvocationResponse { new_invocation_id } = decode(response).await?;
    Ok(new_invocation_id)
}

fn started(new_invocation_id: String, cli: &Cli) -> String {
    if cli.json {
        json_lines(serde_json::to_value(RestartAsNewInvocationResponse { new_invocation_id }))
    } else {
        new_invocation_id + "\n"
    }
}

async fn show_plan(server: &Server, filter: Filter, action: Action<'_>, cli: &Cli) -> Result<String, Failure> {
    let plan = read_plan(server, action, &with_ids(server, filter).await?, cli).await?;
    Ok(if cli.json { json_lines([plan.json()]) } else { announce(&plan, action).join("\n") + "\n" })
}

/// Repairs the tree of one invocation. Returns the new id of its outermost caller.
async fn repair(server: &Server, id: &str, only: &Filter, terms: Terms<'_>, cli: &Cli) -> Result<String, Failure> {
    let action = Action::Repair(terms);
    let mut plan = read_plan(server, action, only, cli).await?;
    if let Some(doubt) = plan.for_a_person.pop().or(plan.cancelled.take()) {
        let options: String = doubt.commands.iter().flat_map(|command| ["\n  option: ", command]).collect();
        let hint = format!("run `abide invocations show {id}` to see what it has done{options}");
        return Err(Failure::Negative { message: doubt.message, hint: Some(hint) });
    }
    if !plan.ids.is_empty() {
        // Scripts repair one tree without `--yes`.
        let asks = terms.accept.is_some() || std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        confirm(&announce(&plan, action), cli.yes || !asks)?;
    }
    let mut batch = send_batch(server, &[id.to_owned()], action).await?;
    match (batch.succeeded.pop(), batch.failed.pop()) {
        (Some(Succeeded::Restarted { new_invocation_id, .. }), _) => Ok(started(new_invocation_id, cli)),
        (_, Some(failed)) => {
            let hint = format!("run `abide invocations show {id}` to see what it has done");
            Err(Failure::Negative { message: failed.error, hint: Some(hint) })
        }
        _ => {
            note!("{id} was restarted before, so nothing has changed");
            Ok(String::new())
        }
    }
}
