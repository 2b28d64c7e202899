//! `abide invocations restart`: runs completed invocations again, from the beginning, from a step, or as a repair.

use std::io::IsTerminal as _;

use abide_admin_types::invocations::Succeeded;
use abide_admin_types::plans::Reason;
use abide_terminal::{json_lines, note};

use super::abandoned::Abandoned;
use super::change::{Action, announce, change_matches, read_plan, send_batch};
use super::conditions::with_ids;
use super::details::Invocation;
use super::names::{Purpose, resolve};
use super::plan::{Matches, RandomValues, Summary, Terms, for_a_person, how_to_include, page};
use super::questions::sentence;
use super::restarts::{AFTER_DRY_RUN, check_successor, dry_run, restart_from_step, send, started};
use super::{answer, from_step, journal};
use crate::cli::{Cli, Filter, Restart, target_options};
use crate::deployments::names::chosen;
use crate::failure::{Failure, confirm};
use crate::server::Server;

/// Starts the new invocation and returns its id. With conditions, it restarts all matches.
pub(super) async fn restart(server: &Server, options: &Restart, cli: &Cli) -> Result<String, Failure> {
    check_intent(options, cli)?;
    let deployment = chosen(server, options.deployment.deployment.as_deref()).await?;
    let accept = (!options.accept.is_empty()).then(|| options.accept.join(","));
    let terms = Terms { deployment: deployment.as_deref(), accept: accept.as_deref() };
    if let Some(shape) = &options.shape {
        return answer::restart(server, options, shape, terms, cli).await;
    }
    let action = if options.repair { Action::Repair(terms) } else { Action::Restart(terms) };
    let Some(name) = &options.id else {
        let filter = options.filter.clone();
        return match &options.from {
            Some(_) => restart_from_step(server, options, None, terms, cli).await,
            None if options.dry_run => {
                show_plan(server, &Matches::of(with_ids(server, filter).await?), action, cli).await
            }
            None => change_matches(server, filter, action, Abandoned::Included, cli).await,
        };
    };
    let id = &resolve(server, name, options.filter.scope.as_deref(), Purpose::Change).await?;
    let invocation = Invocation::load(server, id).await?;
    let only = Matches::only(&invocation);
    if options.dry_run && invocation.status != "completed" {
        note!("hint: {}", how_to_end(id, cli));
    }
    if !options.repair && invocation.invoked_by_id.is_some() && invocation.completion_failure.is_some() {
        check_callers(server, id, &only.filter, terms, options.dry_run, cli).await?;
    }
    if options.dry_run && options.repair {
        return show_plan(server, &only, action, cli).await;
    } else if options.dry_run && options.from.is_none() {
        return preview_start(server, &only, terms, cli).await;
    } else if options.repair {
        return repair(server, id, &only, terms, cli).await;
    }
    if !options.accept.iter().any(|reason| reason == "restarted") {
        check_successor(server, id).await?;
    }
    let mut from = None;
    if let Some(step) = &options.from {
        let preview = from_step::plan(server, id, step).await?;
        if options.dry_run {
            return Ok(dry_run(&preview, cli));
        }
        preview.lines().iter().for_each(|line| note!("{line}"));
        from = preview.restarts.first().map(|(_, kept)| *kept);
    } else if invocation.completion_failure.is_some() {
        let steps = journal::load(server, id).await?.steps;
        let is_retried = |step: &journal::Step| {
            ["Run", "Call"].contains(&&*step.kind) && !matches!(step.outcome, journal::Outcome::Succeeded(_))
        };
        note!("{}", RandomValues::New.sentence(steps.iter().any(is_retried)));
    }
    let sent = send(server, id, from, options.force, terms).await;
    let new_invocation_id = sent.map_err(|failure| failure.advise(409, how_to_end(id, cli)))?;
    if new_invocation_id == *id {
        note!("the workflow continues under its key; its state and resolved promises stay as they are");
    }
    Ok(started(new_invocation_id, cli))
}

/// Fails if a filter would start invocations over although the command line does not say so. That charges again.
fn check_intent(options: &Restart, cli: &Cli) -> Result<(), Failure> {
    if options.id.is_some() || options.repair || options.from.is_some() || options.answer.is_some() {
        return Ok(());
    }
    if options.shape.is_some() {
        return Err(Failure::Usage {
            message: "cannot answer a question without `--answer`".to_owned(),
            hint: "add `--answer continue` to retry the failed steps, or `--answer start-over` to run all steps again"
                .to_owned(),
        });
    }
    let repair =
        format!("abide invocations restart {} --repair{}", options.filter.options(), target_options(&cli.target));
    Err(Failure::Usage {
        message: "cannot restart by a filter without `--repair` or `--answer`".to_owned(),
        hint: format!(
            "to continue from the failed steps, run `{repair}`; to run all steps again, including payments, add \
             `--answer start-over`"
        ),
    })
}

/// The hint for an invocation that cannot restart because it has not ended. A cancellation or a plain kill would take
/// it and its callers out of all incidents.
fn how_to_end(id: &str, cli: &Cli) -> String {
    let target = target_options(&cli.target);
    format!(
        "only a completed invocation can restart; if it is paused or keeps failing, run `abide invocations kill {id} \
         --as-failure{target}`, and then repeat the restart; its callers get the error, and may compensate, in which \
         case start the caller over instead"
    )
}

/// A restart by id ignores the rest of its tree, so it could deliver what a caller has refunded, or has asked for again
/// in a restart of its own. A dry run only warns.
async fn check_callers(
    server: &Server,
    id: &str,
    only: &Filter,
    terms: Terms<'_>,
    is_dry_run: bool,
    cli: &Cli,
) -> Result<(), Failure> {
    let options = [("replay", Some("false")), ("accept", Some(Reason::Cancelled.as_str()))];
    let plan = page(server, "repair", only, &options).await?;
    let Some(doubt) = plan.left_out.first() else {
        return Ok(());
    };
    let restarted = Reason::PartRestarted.as_str();
    let (reason, danger) = if doubt.caller_went_on {
        (Reason::WentOn.as_str(), format!("a caller of {id} may have undone its work"))
    } else if doubt.accept.iter().any(|reason| reason == restarted) {
        (restarted, format!("the work of {id} may be done twice"))
    } else {
        return Ok(());
    };
    if terms.accepts(reason) {
        return Ok(());
    }
    let message = format!("{danger}: {}", sentence(&doubt.message));
    let hint = format!(
        "to see the choices, run `abide invocations restart {id} --repair --dry-run{}`; if its work is still wanted, \
         add `--accept {reason}`",
        target_options(&cli.target)
    );
    if is_dry_run {
        note!("warning: {message}; {hint}");
        return Ok(());
    }
    Err(Failure::Negative { message, hint: Some(hint) })
}

/// What the restart of one invocation from its beginning would do. Unlike a filter, an id overrides what others have
/// decided about its tree, so those decisions are only warnings.
async fn preview_start(server: &Server, only: &Matches, terms: Terms<'_>, cli: &Cli) -> Result<String, Failure> {
    let action = Action::Restart(terms);
    let mut plan = read_plan(server, action, only, cli).await?;
    let doubt = plan.for_a_person.first().or(plan.cancelled.as_ref());
    if let Some(doubt) = doubt.filter(|doubt| !doubt.accept.is_empty()) {
        note!("warning: {}", for_a_person(&doubt.id, &doubt.message));
        let accept = format!("{},cancelled,part-restarted,went-on", doubt.accept.join(","));
        let accepted = Action::Restart(Terms { accept: Some(&accept), ..terms });
        let doubts = plan.for_a_person;
        plan = read_plan(server, accepted, only, cli).await?;
        // Programs see no warning.
        plan.for_a_person.extend(doubts.into_iter().filter(|_| cli.json));
    }
    if !cli.json && !plan.ids.is_empty() {
        note!("hint: {AFTER_DRY_RUN}");
    }
    Ok(printed(&plan, action, cli))
}

async fn show_plan(server: &Server, matches: &Matches, action: Action<'_>, cli: &Cli) -> Result<String, Failure> {
    let plan = read_plan(server, action, matches, cli).await?;
    Ok(printed(&plan, action, cli))
}

fn printed(plan: &Summary, action: Action<'_>, cli: &Cli) -> String {
    if cli.json { json_lines([plan.json()]) } else { announce(plan, action).join("\n") + "\n" }
}

/// Repairs the tree of one invocation. Returns the new id of its outermost caller.
async fn repair(server: &Server, id: &str, only: &Matches, terms: Terms<'_>, cli: &Cli) -> Result<String, Failure> {
    let action = Action::Repair(terms);
    let mut plan = read_plan(server, action, only, cli).await?;
    if let Some(doubt) = plan.for_a_person.pop().or(plan.cancelled.take()) {
        let hint = if plan.status == "completed" {
            let show = format!("run `abide invocations show {id}` to see what it has done");
            let choices =
                if plan.questions.is_empty() { Vec::from_iter(how_to_include(&doubt)) } else { plan.questions.lines() };
            [vec![show], choices].concat().join("\n")
        } else {
            how_to_end(id, cli)
        };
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
