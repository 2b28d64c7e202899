//! `abide invocations`: lists, explains and controls invocations.
//!
//! Start at [`run`]. [`search`] finds them, [`waiting`] asks what an invocation waits for, [`journal`] turns journals
//! into steps.

mod abandoned;
mod answer;
mod change;
mod conditions;
mod details;
mod from_step;
mod journal;
mod latest;
mod list;
mod names;
mod payload;
pub(crate) mod plan;
mod question_texts;
mod questions;
mod repair;
mod replay;
mod restart;
mod restarts;
mod search;
mod sentence;
mod show;
mod waiting;

use abide_terminal::{json_lines, note};
use serde_json::{Value, json};

pub(crate) use self::details::first_line;
pub(crate) use self::latest::{Filter, by_ids, latest};
use self::names::{Purpose, resolve};
pub(crate) use self::search::Pages;
pub(crate) use self::sentence::{advice, sentence};
pub(crate) use self::waiting::explain;
use crate::cli::{Cli, Invocations, InvocationsCommand as Command, List};
use crate::deployments::names::chosen;
use crate::failure::Failure;
use crate::json::with_short_times;
use crate::server::Server;

/// Runs `abide invocations`.
pub(crate) async fn run(server: &Server, options: &Invocations, cli: &Cli) -> Result<String, Failure> {
    use abandoned::Abandoned;
    use change::{Action, change, change_matches};
    let Some(command) = &options.command else {
        return list::list(server, &options.list, cli.json).await;
    };
    if options.list != List::default() {
        return Err(Failure::Usage {
            message: "cannot use a name or a filter before the command".to_owned(),
            hint: "write it after the command, as in `abide invocations resume --status paused`".to_owned(),
        });
    }
    let read = async |name, scope| resolve(server, name, scope, Purpose::Read).await;
    let (selection, action) = match command {
        Command::List(filter) => return list::list(server, filter, cli.json).await,
        Command::Show { id, scope } => return show::show(server, &read(id, scope.name()).await?, cli.json).await,
        Command::Why { id, scope } => return why(server, &read(id, scope.name()).await?, cli.json).await,
        Command::Export { id, scope } => return replay::export(server, &read(id, scope.name()).await?).await,
        Command::Replay(options) => return replay::replay(options, cli.json).await,
        Command::Wake { id, scope } => return repair::wake(server, id, scope.name(), cli.json).await,
        Command::Complete(options) => return repair::complete(server, options, cli.json).await,
        Command::Restart(options) => return restart::restart(server, options, cli).await,
        Command::Cancel { selection, interrupt: true, .. } => (selection, Action::Interrupt),
        Command::Cancel { selection, abandoned: false, .. } => (selection, Action::Cancel),
        Command::Cancel { selection, abandoned: true, .. } => {
            return change_matches(server, selection.filter.clone(), Action::Cancel, Abandoned::Only, cli).await;
        }
        Command::Kill { selection, as_failure: false } => (selection, Action::Kill),
        Command::Kill { selection, as_failure: true } => (selection, Action::KillAsFailure),
        Command::Pause(selection) => (selection, Action::Pause),
        Command::Purge(selection) => (selection, Action::Purge),
        Command::Dismiss { selection, shape: None, .. } => (selection, Action::Dismiss),
        Command::Dismiss { selection, shape: Some(shape), deployment } => {
            return answer::dismiss(server, selection, shape, deployment.as_deref(), cli).await;
        }
        Command::Resume { selection, deployment, check, include_abandoned, skip_abandoned: _ } => {
            let chosen = chosen(server, deployment.deployment.as_deref()).await?;
            let action = if *check { Action::ResumeChecked } else { Action::Resume };
            let action = action(chosen.as_deref());
            if selection.ids.is_empty() && !*include_abandoned {
                return change_matches(server, selection.filter.clone(), action, Abandoned::Skipped, cli).await;
            }
            return change(server, selection, action, cli).await;
        }
    };
    change(server, selection, action, cli).await
}

async fn why(server: &Server, id: &str, json: bool) -> Result<String, Failure> {
    let chain = waiting::explain(server, id).await?;
    let hold = match chain.links.last().filter(|link| link.rule.is_some()) {
        Some(link) => waiting::Hold::of_link(server, link).await,
        None => None,
    };
    let advice = hold.and_then(|hold| hold.advice()).or_else(|| sentence::advice(&chain));
    if json {
        let line = |link| with_short_times(json!(link), &["/until"]);
        let mut links: Vec<Value> = chain.links.iter().map(line).collect();
        if let (Some(last), Some(advice)) = (links.last_mut(), advice) {
            last["hint"] = Value::String(advice);
        }
        return Ok(json_lines(links));
    }
    if let Some(advice) = advice {
        note!("hint: {advice}");
    }
    Ok(format!("{}\n", sentence::sentence(&chain, jiff::Timestamp::now())))
}
