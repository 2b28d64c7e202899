//! `abide invocations`: lists, explains and controls invocations.
//!
//! Start at [`run`]. [`waiting`] finds out what an invocation waits for, [`journal`] turns journals into steps.

mod change;
mod details;
mod journal;
mod latest;
mod list;
mod restart;
mod sentence;
mod show;
mod waiting;

use abide_terminal::{json_lines, note};
use serde_json::Value;

pub(crate) use self::details::first_line;
pub(crate) use self::latest::{Filter, Latest, by_ids, latest};
use self::waiting::Link;
use crate::cli::{Cli, Invocations, InvocationsCommand as Command, List};
use crate::failure::Failure;
use crate::server::Server;

/// Runs `abide invocations`.
pub(crate) async fn run(
    server: &Server,
    options: &Invocations,
    cli: &Cli,
) -> Result<String, Failure> {
    use change::{Action, change};
    let Some(command) = &options.command else {
        return list::list(server, &List::default(), cli.json).await;
    };
    let (ids, action) = match command {
        Command::List(filter) => return list::list(server, filter, cli.json).await,
        Command::Show { id } => return show::show(server, id, cli.json).await,
        Command::Why { id } => return why(server, id, cli.json).await,
        Command::Restart(options) => return restart::restart(server, options, cli.json).await,
        Command::Cancel(ids) => (ids, Action::Cancel),
        Command::Kill(ids) => (ids, Action::Kill),
        Command::Pause(ids) => (ids, Action::Pause),
        Command::Purge(ids) => (ids, Action::Purge),
        Command::Resume { ids, deployment } => {
            (ids, Action::Resume(deployment.deployment.as_deref()))
        }
    };
    change(server, &ids.ids, action, cli).await
}

async fn why(server: &Server, id: &str, json: bool) -> Result<String, Failure> {
    let chain = waiting::explain(server, id).await?;
    let advice = sentence::advice(&chain);
    if json {
        let mut links: Vec<Value> = chain.links.iter().map(Link::to_json).collect();
        if let (Some(last), Some(advice)) = (links.last_mut(), advice) {
            last["hint"] = Value::String(advice);
        }
        return Ok(json_lines(links));
    }
    if let Some(advice) = advice {
        note!("hint: {advice}");
    }
    Ok(format!("{}\n", sentence::sentence(&chain)))
}
