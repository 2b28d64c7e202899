//! `abide runners`: lists the processes that have connected to the cluster.

use abide_admin_types::runners::{Awaited, Name, Runners};
use abide_terminal::{count, duration, inline, json_lines, note, table};
use jiff::Timestamp;

use crate::failure::Failure;
use crate::format::{ago, millis_between};
use crate::json::{WithJson, items};
use crate::server::Server;

/// Runs `abide runners`.
pub(crate) async fn run(server: &Server, json: bool) -> Result<String, Failure> {
    let found: WithJson<Runners> = server.get("/api/v1/runners").await?;
    if !found.body.complete {
        note!("the list is incomplete: a node has not answered");
    }
    if json {
        return Ok(json_lines(items(&found.json, "names")));
    }
    let names = &found.body.names;
    if names.is_empty() {
        note!("no runner is connected; start one with `abide run --connect NAME -- COMMAND`");
        return Ok(String::new());
    }
    names.iter().for_each(warn);
    let rows = names.iter().flat_map(|Name { name, runners, .. }| {
        runners.iter().map(move |runner| {
            let attempts = format!("{} of {}", runner.running, runner.slots);
            vec![
                name.clone(),
                runner.id.clone(),
                runner.state.as_str().to_owned(),
                attempts,
                runner.node.clone(),
                runner.token.clone(),
                ago(runner.connected_at.0),
            ]
        })
    });
    Ok(table(&["NAME", "RUNNER", "STATE", "ATTEMPTS", "NODE", "TOKEN", "CONNECTED"], rows))
}

fn warn(Name { name, deployment, runners, left_at }: &Name) {
    if deployment.is_none() {
        note!("{name} is not registered; run `abide services register connect://{name}`");
    }
    if runners.is_empty() {
        note!("{name} has no runner{}", last_left(left_at.map(|at| at.0), Timestamp::now()));
    }
    for (runner, problem) in runners.iter().filter_map(|runner| Some((&runner.id, runner.problem.as_ref()?))) {
        note!("cannot use the runner {} of {name}: {}", inline(runner), inline(problem));
    }
}

/// The part of a sentence about an invocation that waits for runners.
pub(crate) fn waits_for(Awaited { name, ready, left_at, problem }: &Awaited, now: Timestamp) -> String {
    match (ready, problem) {
        (0, Some(problem)) => format!("waits for a runner of {name}; one is connected, but {}", inline(problem)),
        (0, None) => format!("waits for a runner of {name}{}", last_left(left_at.map(|at| at.0), now)),
        (1, _) => format!("waits for a free slot of {name}, whose only runner is busy"),
        (ready, _) => format!("waits for a free slot of {name}, whose {} are busy", count(*ready, "runner")),
    }
}

fn last_left(at: Option<Timestamp>, now: Timestamp) -> String {
    let seconds = |at| millis_between(at, now).div_ceil(1000).max(1);
    at.map(|at| format!("; the last one left {} ago", duration(seconds(at) * 1000))).unwrap_or_default()
}
