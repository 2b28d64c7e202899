//! `abide invocations restart`: runs completed invocations again, from the beginning, from a step, or as a repair.

use abide_admin_types::invocations::{RestartAsNewInvocationResponse, Succeeded};
use abide_terminal::{inline, json_lines, note};
use reqwest::Method;
use serde_json::json;

use super::change::{Action, announce, change_matches, send_batch};
use super::conditions::with_ids;
use super::details::Invocation;
use super::journal::{self, Outcome, Step};
use super::names::{Purpose, resolve};
use super::plan::Summary;
use crate::cli::{Cli, Filter, Restart};
use crate::deployments::names::chosen;
use crate::failure::Failure;
use crate::server::{Server, decode, parameters, route};

/// Starts the new invocation and returns its id. With conditions, it restarts all matches.
pub(super) async fn restart(server: &Server, options: &Restart, cli: &Cli) -> Result<String, Failure> {
    let deployment = chosen(server, options.deployment.deployment.as_deref()).await?;
    let action = if options.repair { Action::Repair } else { Action::Restart }(deployment.as_deref());
    let Some(name) = &options.id else {
        let filter = options.filter.clone();
        return if options.dry_run {
            show_plan(server, filter, action, cli).await
        } else {
            change_matches(server, filter, action, cli).await
        };
    };
    let id = &resolve(server, name, options.filter.scope.as_deref(), Purpose::Change).await?;
    let status = Invocation::load(server, id).await?.status;
    let only = Filter { search: Some(id.clone()), status: Some(status), ..Filter::default() };
    if options.dry_run && options.from.is_none() {
        return show_plan(server, only, action, cli).await;
    } else if options.repair {
        return repair(server, id, &only, action, cli).await;
    }
    let from = match &options.from {
        Some(wanted) => {
            let steps = journal::load(server, id).await?.steps;
            let kept = last_kept(id, &steps, wanted)?;
            let lines = Vec::from_iter(steps.iter().filter(|step| kept < step.index).filter_map(repetition));
            if options.dry_run {
                let text =
                    if lines.is_empty() { "no finished step or call runs again".to_owned() } else { lines.join("\n") };
                return Ok(if cli.json { json_lines([json!({ "repeated": lines })]) } else { text + "\n" });
            }
            lines.iter().for_each(|line| note!("{line}"));
            Some(kept.to_string())
        }
        None => None,
    };
    let query = parameters(&[
        ("from", from.as_deref()),
        ("deployment", deployment.as_deref()),
        ("force", options.force.then_some("true")),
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
    if new_invocation_id == *id {
        note!("the workflow continues under its key; its state and resolved promises stay as they are");
    }
    Ok(started(new_invocation_id, cli))
}

/// The warning for a step whose effect happens twice if it is repeated.
fn repetition(step: &Step) -> Option<String> {
    match (&*step.kind, &step.outcome) {
        ("Run", Outcome::Succeeded(_)) => Some(format!("FINISHED, runs again: '{}'", inline(&step.name))),
        ("Call" | "OneWayCall", _) => Some(format!("'{}' is called again, with all its steps", inline(&step.name))),
        _ => None,
    }
}

fn started(new_invocation_id: String, cli: &Cli) -> String {
    if cli.json {
        json_lines(serde_json::to_value(RestartAsNewInvocationResponse { new_invocation_id }))
    } else {
        new_invocation_id + "\n"
    }
}

async fn show_plan(server: &Server, filter: Filter, action: Action<'_>, cli: &Cli) -> Result<String, Failure> {
    let plan = Summary::read(server, action.name(), &with_ids(server, filter).await?).await?;
    Ok(if cli.json { json_lines([plan.json()]) } else { announce(&plan, action).join("\n") + "\n" })
}

/// Repairs the tree of one invocation. Returns the new id of its outermost caller.
async fn repair(server: &Server, id: &str, only: &Filter, action: Action<'_>, cli: &Cli) -> Result<String, Failure> {
    let plan = Summary::read(server, action.name(), only).await?;
    if !plan.ids.is_empty() {
        announce(&plan, action).iter().for_each(|line| note!("{line}"));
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

/// The index of the last entry that the new invocation keeps, so that it repeats the wanted step.
fn last_kept(id: &str, steps: &[Step], wanted: &str) -> Result<u32, Failure> {
    let number = wanted.parse::<u32>().ok();
    let found: Vec<&Step> = steps.iter().filter(|step| step.name == wanted || Some(step.index) == number).collect();
    match found[..] {
        // The first entry is the input, which every invocation needs.
        [step] => Ok(step.index.saturating_sub(1)),
        [] => Err(Failure::NotFound {
            what: format!("step '{wanted}'"),
            hint: format!("run `abide invocations show {id}` to see the steps"),
        }),
        _ => {
            let numbers: Vec<String> = found.iter().map(|step| step.index.to_string()).collect();
            Err(Failure::Usage {
                message: format!("several steps have the name '{wanted}'"),
                hint: format!("use the number of one of them: {}", numbers.join(", ")),
            })
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn step(index: u32, name: &str) -> Step {
        Step {
            index,
            kind: "Run".to_owned(),
            name: name.to_owned(),
            begin: None,
            outcome: Outcome::Succeeded(None),
            completion: None,
            payload: None,
        }
    }

    #[test]
    fn a_step_is_selected_by_its_number_or_by_a_unique_name() {
        let steps = [step(0, ""), step(1, "a"), step(3, "b"), step(5, "b")];
        let kept = |wanted| last_kept("inv_1", &steps, wanted);
        assert_eq!(kept("a").unwrap(), 0);
        assert_eq!(kept("3").unwrap(), 2);
        assert_eq!(kept("0").unwrap(), 0);
        let unclear = kept("b").unwrap_err();
        assert!(unclear.hint().unwrap().contains("3, 5"));
        assert!(matches!(kept("c"), Err(Failure::NotFound { .. })));
    }
}
