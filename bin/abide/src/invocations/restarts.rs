//! Sends restarts that the server does not plan, one invocation at a time. Start at [`send`].

use std::collections::BTreeMap;

use abide_admin_types::invocations::RestartAsNewInvocationResponse;
use abide_terminal::{json_lines, note, report};
use futures::TryFutureExt as _;
use reqwest::Method;

use super::change::outcome;
use super::from_step::{self, Preview};
use super::plan::Terms;
use super::waiting::explain;
use crate::cli::{Cli, Restart};
use crate::failure::{Failure, confirm};
use crate::server::{Server, decode, parameters, route};

pub(super) const AFTER_DRY_RUN: &str = "to restart, repeat the command without `--dry-run`";

pub(super) fn dry_run(preview: &Preview, cli: &Cli) -> String {
    if !cli.json {
        note!("hint: {AFTER_DRY_RUN}");
    }
    preview.output(cli.json)
}

/// Fails if the invocation only looks failed, because a restart has taken over its work.
pub(super) async fn check_successor(server: &Server, id: &str) -> Result<(), Failure> {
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

/// Restarts the invocations of an incident from the step in `options`, one by one in the order in which they have failed.
/// With `ids`, it restarts those in place of the incident.
pub(super) async fn restart_from_step(
    server: &Server,
    options: &Restart,
    ids: Option<Vec<String>>,
    terms: Terms<'_>,
    cli: &Cli,
) -> Result<String, Failure> {
    let step = options.from.as_deref().expect("the command has `--from`");
    let preview = match ids {
        Some(ids) => from_step::plan_all(server, ids, &BTreeMap::new(), step).await?,
        None => from_step::plan_incident(server, options, step).await?,
    };
    let restarts = &preview.restarts;
    if options.dry_run {
        return Ok(dry_run(&preview, cli));
    }
    confirm(&preview.lines(), cli.yes || restarts.is_empty())?;
    let mut done = String::new();
    let mut failed = 0;
    for (id, kept) in restarts {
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
pub(super) async fn send(
    server: &Server,
    id: &str,
    from: Option<u32>,
    force: bool,
    terms: Terms<'_>,
) -> Result<String, Failure> {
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

pub(super) fn started(new_invocation_id: String, cli: &Cli) -> String {
    if cli.json {
        json_lines(serde_json::to_value(RestartAsNewInvocationResponse { new_invocation_id }))
    } else {
        new_invocation_id + "\n"
    }
}
