//! `abide schedules`: shows and changes schedules.
//!
//! Start at [`run`]. [`requests`] sends requests, [`show`] has the texts, [`set`] changes one schedule, and
//! [`apply`] reconciles the schedules with files that declare them.

mod apply;
mod files;
mod requests;
mod set;
mod show;
mod triggered;

use abide_admin_types::schedules::{ScheduleTimesResponse, TriggerScheduleResponse};
use abide_input::time::{self, Context, Direction};
use serde_json::json;

use self::requests::{Request, Schedule, all, delete, get, post};
use crate::cli::{Cli, Schedules, SchedulesCommand as Command};
use crate::failure::{Failure, confirm};
use crate::json::WithJson;
use crate::server::{Server, route};

/// Runs `abide schedules`.
pub(crate) async fn run(server: &Server, options: &Schedules, cli: &Cli) -> Result<String, Failure> {
    match options.command.as_ref().unwrap_or(&Command::List) {
        Command::List => Ok(show::list(all(server).await?, cli.json)),
        Command::Show { name } => {
            let schedule = get(server, name).await?;
            let runs = if cli.json { String::new() } else { triggered::list(server, &schedule.fields).await };
            Ok(details(server, schedule, cli.json).await? + &runs)
        }
        Command::Set(options) => {
            set::set(server, options).await?;
            details(server, get(server, &options.name).await?, cli.json).await
        }
        Command::Pause { name, note } => {
            let body = json!({ "note": note.as_deref().unwrap_or_default() });
            let paused: Schedule = post(server, name, "pause", Some(&body)).await?;
            Ok(done(paused, format!("{name} paused"), cli.json))
        }
        Command::Resume { name } => {
            let resumed: Schedule = post(server, name, "resume", None).await?;
            Ok(done(resumed, format!("{name} resumed"), cli.json))
        }
        Command::Trigger { name } => {
            let run: WithJson<TriggerScheduleResponse> = post(server, name, "trigger", None).await?;
            Ok(done(Request::from(run.json), run.body.invocation_id, cli.json))
        }
        Command::Backfill { name, from, until } => backfill(server, name, (from, until.as_deref()), cli.json).await,
        Command::Delete { name } => {
            get(server, name).await?;
            let plan = format!("the schedule '{name}' will be deleted; its invocations continue");
            confirm(&[plan], cli.yes)?;
            delete(server, name, "").await?;
            Ok(String::new())
        }
        Command::Apply(options) => apply::apply(server, options, cli).await,
    }
}

fn done<S>(response: Schedule<S>, text: String, json: bool) -> String {
    if json { response.json_line() } else { format!("{text}\n") }
}

/// Reads the times here, in the zone of the schedule, to show what they mean.
async fn backfill(
    server: &Server,
    name: &str,
    (from, until): (&str, Option<&str>),
    json: bool,
) -> Result<String, Failure> {
    let context = Context {
        zone: show::zone(&get(server, name).await?.fields),
        now: jiff::Timestamp::now(),
        direction: Direction::Past,
    };
    let read = |text: &str| {
        time::parse(text, &context).map_err(|error| Failure::Usage {
            message: error.to_string(),
            hint: "set `--from` and `--until` to past times in the zone of the schedule".to_owned(),
        })
    };
    let from = read(from)?;
    let until = until.map(read).transpose()?;
    let body = json!({ "from": from, "until": until });
    let started: Schedule = post(server, name, "backfill", Some(&body)).await?;
    let [from, until] = [from, until.unwrap_or(context.now)].map(|at| show::local(at, &context.zone));
    let text =
        format!("{name} starts the missing runs from {from} until {until}; `abide schedules show {name}` lists them");
    Ok(done(started, text, json))
}

async fn details(server: &Server, mut schedule: Schedule, json: bool) -> Result<String, Failure> {
    let name = show::text(&schedule.fields, "name");
    let next: ScheduleTimesResponse = server.get(&route(&["schedules", name, "times"])).await?;
    let next: Vec<_> = next.times.iter().map(|at| at.0).collect();
    if json {
        schedule.fields["next_times"] = json!(next);
        return Ok(schedule.json_line());
    }
    Ok(show::details(&schedule, &next))
}
