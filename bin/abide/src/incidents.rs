//! `abide incidents`: stuck, stranded and failed invocations by handler and cause, with the command that repairs each
//! group.

mod notify;
mod trees;

use abide_admin_types::incidents::{Advice, Incident, Incidents, Kind};
use abide_input::text::shell_word;
use abide_journal_check::rescue_advice;
use abide_terminal::{count, json_lines, note, or_dash};

use self::trees::Trees;
use crate::cli::{Cli, Incidents as Options, IncidentsCommand, Target, target_options};
use crate::failure::Failure;
use crate::format::{ago, limit_of_list};
use crate::json::{WithJson, items, with_short_times};
use crate::messages::is_mismatch;
use crate::server::{Server, parameters};
use crate::services::check_names;

/// How many incidents a person sees without a limit.
const SHOWN_DEFAULT: usize = 10;

/// A move checks each journal, and says which invocations need `--force`.
const MOVE_ADVICE: &str = "to check and move them, run";

/// The advice for attempts that the abort timeout ends. A command follows it.
pub(crate) const TIMEOUT_ADVICE: &str = "the abort timeout ends each attempt; raise the handler's `abortTimeout` (Python: `abort_timeout`), register it, and run";

/// The advice for a service that answers no pings. A command follows it.
pub(crate) const KEEP_ALIVE_ADVICE: &str = "if a step blocks the service, make it asynchronous, raise \
    `worker.invoker.http2-keep-alive-timeout` above its duration, or use a runner; otherwise check the network; then run";

/// Runs `abide incidents`.
pub(crate) async fn run(server: &Server, options: &Options, cli: &Cli) -> Result<String, Failure> {
    if let Some(IncidentsCommand::Notify(notify)) = &options.command {
        return notify::run(server, notify, cli.json).await;
    }
    let service = options.service.as_deref();
    let path = format!("/api/v1/incidents{}", parameters(&[("service", service)]));
    let WithJson::<Incidents> { json, body } = server.get(&path).await?;
    let mut incidents = body.incidents;
    if !body.complete {
        note!(
            "the list is incomplete: a partition is down or is still counting its invocations, \
             a handler fails for too many different causes, or the token covers only a part of a service"
        );
    }
    if incidents.is_empty() {
        check_names(server, service, None).await?;
        if body.complete {
            note!("no invocation is stuck or has failed");
        }
    }
    let all = incidents.len() + body.more;
    incidents.truncate(limit_of_list(options.limit, SHOWN_DEFAULT, cli.json).unwrap_or(all));
    if incidents.len() < all {
        let shown = incidents.len();
        let all = count(all, "incident");
        note!("showing {shown} of {all}; use `--limit` or `--service`");
    }
    let target = target_options(&cli.target);
    let trees = trees::examine(server, &incidents).await;
    if cli.json {
        let lines = items(&json, "incidents").into_iter().zip(&incidents).zip(&trees);
        return Ok(json_lines(lines.map(|((mut line, incident), trees)| {
            if let Some(hint) = rescue(incident, &target) {
                line["hint"] = hint.into();
            }
            line["notes"] = notes(incident, trees, &target).into();
            line["command"] = (trees.command(command) + &target).into();
            line["linked"] = trees.linked.iter().map(|linked| linked.id.clone()).collect();
            line["expires_at"] = trees.expires_at.map(|at| at.0.to_string()).into();
            with_short_times(line, &["/since"])
        })));
    }
    let examined = Vec::from_iter(incidents.iter().zip(&trees));
    let groups = examined
        .chunk_by(|(one, _), (other, _)| one.kind == other.kind && one.cause.is_some() && one.cause == other.cause);
    Ok(Vec::from_iter(groups.map(|group| block(group, &target))).join("\n"))
}

/// The incidents with one cause. What they have in common is said once.
fn block(group: &[(&Incident, &Trees<'_>)], target: &str) -> String {
    let members = Vec::from_iter(group.iter().map(|(incident, _)| *incident));
    let headlines = members.iter().map(|incident| headline(incident) + "\n");
    let mut details = vec![cause(members[0]).to_owned()];
    let example = members.iter().find_map(|incident| incident.example.as_ref());
    details.extend(example.map(|example| format!("for example: {example}")));
    for (incident, trees) in group {
        let repair = format!("{}: {}{target}", trees.advice(advice), trees.command(command));
        let own = trees.note_on_links(&members).into_iter().chain(rescue(incident, target)).chain([repair]);
        for line in own.chain(notes(incident, trees, target)) {
            if !details.contains(&line) {
                details.push(line);
            }
        }
    }
    headlines.chain(details.into_iter().map(|line| format!("  {line}\n"))).collect()
}

/// Says how many invocations remain on the deployment `id` after its rollback, and how to move them to one of
/// `successors`.
pub(crate) async fn after_rollback(server: &Server, id: &str, successors: &[&str], target: &Target) -> String {
    // The rollback has succeeded, so a failed count must not fail the command.
    let found = server.get::<Incidents>("/api/v1/incidents").await;
    let found = found.unwrap_or_default();
    let unfinished = found.incidents.iter().filter(|incident| ![Kind::Failed, Kind::Waiting].contains(&incident.kind));
    let there = unfinished.flat_map(|incident| &incident.deployments).filter(|deployment| deployment.id == id);
    let number = there.map(|deployment| deployment.count).sum::<u64>() as usize;
    let is_exact = found.complete && found.more == 0;
    let remaining = match (number, is_exact) {
        (0, true) => return "no unfinished invocation remains on it".to_owned(),
        (0, false) => "its unfinished invocations are not counted yet".to_owned(),
        (_, true) => format!("it still has {}", count(number, "unfinished invocation")),
        (_, false) => format!("it still has at least {}", count(number, "unfinished invocation")),
    };
    let target = target_options(target);
    // An invocation that the release has paused would otherwise stay paused on the successor.
    let has_paused = found.incidents.iter().any(|incident| {
        incident.paused > 0 && incident.cause.is_some() && incident.deployments.iter().any(|on| on.id == id)
    });
    let resume = if has_paused { " --resume" } else { "" };
    let command = |to: &&str| format!("\n  {}{resume}{target}", rescue_command(id, to));
    let moves = successors.iter().map(command);
    format!("{remaining}; {MOVE_ADVICE}:{}", moves.collect::<String>())
}

fn headline(incident: &Incident) -> String {
    let of_kind = |kind| incident.count * u64::from(incident.kind == kind);
    let counts = [
        (incident.retrying, "retrying"),
        (incident.paused, "paused"),
        (of_kind(Kind::Stranded), "left on a withdrawn release"),
        (of_kind(Kind::Waiting), "waiting"),
        (of_kind(Kind::Failed), "failed"),
    ];
    let counts = counts.iter().filter(|(number, _)| *number > 0);
    let counts: Vec<_> = counts.map(|(number, word)| format!("{number} {word}")).collect();
    let releases = incident.deployments.iter().map(|deployment| match &deployment.address {
        Some(address) => format!("revision {} at {address}", or_dash(deployment.revision)),
        None => format!("the removed deployment {}", deployment.id),
    });
    let mut line =
        format!("{}/{}: {}; oldest: {}", incident.service, incident.handler, counts.join(", "), ago(incident.since.0));
    if !incident.deployments.is_empty() {
        line += &format!("; {}", releases.collect::<Vec<_>>().join(", "));
    }
    line
}

fn cause(incident: &Incident) -> &str {
    match (&incident.cause, &incident.id) {
        (Some(cause), _) => cause,
        _ if incident.kind == Kind::Stranded => "their deployment was rolled back, and they will continue on its code",
        (None, Some(_)) => "paused by an operator",
        (None, None) => "further causes",
    }
}

/// What follows the advice.
fn notes(incident: &Incident, trees: &Trees<'_>, target: &str) -> Vec<String> {
    let mut notes = Vec::from_iter(trees.note_on_callers());
    // While they still retry, the fix is the only next step.
    let has_stopped = incident.advice == Some(Advice::Release) && incident.paused > 0;
    if let Some(id) = incident.id.as_ref().filter(|_| has_stopped) {
        notes.push(format!("if no fix can help, run `abide invocations kill --incident {id}{target} --as-failure`"));
    }
    if let Some(at) = trees.expires_at {
        notes.push(format!("they begin to expire at {}", at.0.strftime("%F %R UTC")));
    }
    notes
}

/// The way out for invocations whose journals do not fit the code of the current deployment.
fn rescue(incident: &Incident, target: &str) -> Option<String> {
    incident.cause.as_deref().filter(|cause| is_mismatch(cause))?;
    let current = incident.deployments.iter().find(|deployment| deployment.current)?;
    let advice = rescue_advice(&current.id, target);
    match incident.advice {
        Some(Advice::Release) => Some(advice),
        Some(Advice::Restart) => {
            Some(format!("{advice}; to continue the failed ones, run `{} --deployment URL{target}`", command(incident)))
        }
        _ => None,
    }
}

fn advice(incident: &Incident) -> &'static str {
    match &incident.advice {
        Some(Advice::Resume) => "to continue them, run",
        Some(Advice::ResumeOnLatest) => "to continue them on the current release, run",
        _ if rescue(incident, "").is_some() => "otherwise make the handler deterministic; then run",
        Some(Advice::Release) => "remove the cause, or register a fix or roll back; then run",
        Some(Advice::StartService) => "start the service, then run",
        Some(Advice::Restart) => "remove the cause or register a fix; then, to see the plan and repair them, run",
        Some(Advice::StartRunner) => "they continue when a runner connects; to list the runners, run",
        Some(Advice::Move) => MOVE_ADVICE,
        Some(Advice::RaiseTimeout) => TIMEOUT_ADVICE,
        Some(Advice::RaiseKeepAlive) => KEEP_ALIVE_ADVICE,
        _ if incident.kind == Kind::Stranded => {
            "no other deployment has the handler, so register a fix; to list them, run"
        }
        _ => "to list them, run",
    }
}

/// The command that moves the invocations of one deployment to another.
pub(crate) fn move_command(from: &str, to: &str) -> String {
    format!("abide deployments move {from} --to {to}")
}

/// The same for a release that was rolled back. An invocation that sleeps or waits still runs until it suspends.
fn rescue_command(from: &str, to: &str) -> String {
    move_command(from, to) + " --interrupt"
}

fn command(incident: &Incident) -> String {
    if let Some((from, to)) = incident.deployments.first().zip(incident.move_to.as_ref()) {
        return rescue_command(&from.id, to);
    }
    if incident.kind == Kind::Waiting {
        return "abide runners".to_owned();
    }
    let Some(id) = &incident.id else {
        let status = if incident.kind == Kind::Failed { "failed" } else { "unfinished" };
        let [service, handler] = [&incident.service, &incident.handler].map(|name| shell_word(name));
        return format!("abide invocations list --service {service} --handler {handler} --status {status}");
    };
    let action = incident.action.as_ref();
    let (verb, option) = match action.map(|action| (&*action.operation, &*action.deployment)) {
        Some(("resume", "latest")) if action.is_some_and(|action| action.check) => {
            ("resume", " --deployment latest --check")
        }
        Some(("resume", "latest")) => ("resume", " --deployment latest"),
        Some(("resume", _)) => ("resume", ""),
        Some(("repair", _)) => ("restart", " --repair"),
        _ => ("list", ""),
    };
    format!("abide invocations {verb} --incident {id}{option}")
}
