//! `abide incidents`: stuck and failed invocations by handler and cause, with the command that repairs each group.

use abide_admin_types::incidents::{Advice, Incident, Incidents, Kind};
use abide_input::text::shell_word;
use abide_terminal::{count, json_lines, note, or_dash};

use crate::cli::{Cli, Incidents as Options, Target};
use crate::failure::Failure;
use crate::format::ago;
use crate::json::{WithJson, items, with_short_times};
use crate::server::{Server, parameters};
use crate::services::check_names;

/// Runs `abide incidents`.
pub(crate) async fn run(server: &Server, options: &Options, cli: &Cli) -> Result<String, Failure> {
    let service = options.service.as_deref();
    let path = format!("/api/v1/incidents{}", parameters(&[("service", service)]));
    let found = server.get(&path).await;
    let WithJson::<Incidents> { json, body } =
        found.map_err(|failure| failure.advise(404, "upgrade the server"))?;
    let mut incidents = body.incidents;
    if !body.complete {
        note!(
            "the list is incomplete: a leader is missing or still counts, a handler has too many causes, or the token covers only a part of a service"
        );
    }
    if incidents.is_empty() {
        check_names(server, service, None).await?;
        if body.complete {
            note!("no invocation is stuck or has failed");
        }
    }
    let all = incidents.len() + body.more;
    incidents.truncate(options.limit);
    if incidents.len() < all {
        let (shown, all) = (incidents.len(), count(all, "incident"));
        note!("showing {shown} of {all}; use `--limit` or `--service`");
    }
    let target = target_options(&cli.target);
    if cli.json {
        let lines = items(&json, "incidents").into_iter().zip(&incidents);
        return Ok(json_lines(lines.map(|(mut line, incident)| {
            line["command"] = (command(incident) + &target).into();
            with_short_times(line, &["/since"])
        })));
    }
    let blocks = incidents.iter().map(|it| {
        let (headline, cause, advice, command) = (headline(it), cause(it), advice(it), command(it));
        format!("{headline}\n  {cause}\n  {advice}: {command}{target}\n")
    });
    Ok(blocks.collect::<Vec<_>>().join("\n"))
}

/// The options of this command line that another one needs to reach the same server. A token is not repeated.
fn target_options(target: &Target) -> String {
    let authority = target.cacert.as_ref().map(|it| it.display().to_string());
    let mut options = String::new();
    for (option, value) in [
        ("--admin", Some(&target.admin)),
        ("--cacert", authority.as_ref()),
    ] {
        let is_given = std::env::args_os().any(|it| it.to_string_lossy().starts_with(option));
        if let Some(value) = value.filter(|_| is_given) {
            options += &format!(" {option} {}", shell_word(value));
        }
    }
    options
}

fn headline(incident: &Incident) -> String {
    let failed = if incident.kind == Kind::Failed {
        incident.count
    } else {
        0
    };
    let counts = [
        (incident.retrying, "retrying"),
        (incident.paused, "paused"),
        (failed, "failed"),
    ];
    let counts = counts.iter().filter(|(number, _)| 0 < *number);
    let counts: Vec<_> = counts
        .map(|(number, word)| format!("{number} {word}"))
        .collect();
    let releases = incident.deployments.iter().map(|it| match &it.address {
        Some(address) => format!("revision {} at {address}", or_dash(it.revision)),
        None => format!("the removed deployment {}", it.id),
    });
    let mut line = format!(
        "{}/{}: {}; oldest: {}",
        incident.service,
        incident.handler,
        counts.join(", "),
        ago(incident.since.0)
    );
    if !incident.deployments.is_empty() {
        line += &format!("; {}", releases.collect::<Vec<_>>().join(", "));
    }
    line
}

fn cause(incident: &Incident) -> &str {
    match (&incident.cause, &incident.id) {
        (Some(cause), _) => cause,
        (None, Some(_)) => "paused by an operator",
        (None, None) => "further causes",
    }
}

fn advice(incident: &Incident) -> &'static str {
    match &incident.advice {
        Some(Advice::Resume) => "to continue them, run",
        Some(Advice::ResumeOnLatest) => "to continue them on the current release, run",
        Some(Advice::Release) => "remove the cause, or register a fix or roll back; then run",
        Some(Advice::StartService) => "start the service, then run",
        Some(Advice::Restart) => "to repeat them from the beginning, run",
        _ => "to list them, run",
    }
}

fn command(incident: &Incident) -> String {
    let Some(id) = &incident.id else {
        let status = if incident.kind == Kind::Failed {
            "failed"
        } else {
            "unfinished"
        };
        let [service, handler] = [&incident.service, &incident.handler].map(|it| shell_word(it));
        return format!(
            "abide invocations list --service {service} --handler {handler} --status {status}"
        );
    };
    let action = incident.action.as_ref();
    let (verb, option) = match action.map(|it| (&*it.operation, &*it.deployment)) {
        Some(("resume", "latest")) => ("resume", " --deployment latest"),
        Some(("resume", _)) => ("resume", ""),
        Some(("restart-as-new", _)) => ("restart", ""),
        _ => ("list", ""),
    };
    format!("abide invocations {verb} --incident {id}{option}")
}
