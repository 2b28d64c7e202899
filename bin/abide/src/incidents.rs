//! `abide incidents`: stuck and failed invocations by handler and cause, with the command that repairs each group.

use abide_input::text::shell_word;
use abide_terminal::{count, json_lines, note, since};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::cli::{Cli, Incidents as Options, Target};
use crate::failure::Failure;
use crate::invocations::elapsed;
use crate::server::{Server, parameters};
use crate::services::check_names;

#[derive(Deserialize)]
struct Incidents {
    incidents: Vec<Incident>,
    more: usize,
    complete: bool,
}

#[derive(Serialize, Deserialize)]
struct Incident {
    id: Option<String>,
    kind: String,
    service: String,
    handler: String,
    cause: Option<String>,
    count: u64,
    retrying: u64,
    paused: u64,
    since: Timestamp,
    deployments: Vec<Value>,
    advice: Option<String>,
    action: Option<Value>,
    /// For `--json`.
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// Runs `abide incidents`.
pub(crate) async fn run(server: &Server, options: &Options, cli: &Cli) -> Result<String, Failure> {
    let service = options.service.as_deref();
    let path = format!("/api/v1/incidents{}", parameters(&[("service", service)]));
    let found = server.get(&path).await;
    let Incidents {
        mut incidents,
        more,
        complete,
    } = found.map_err(|failure| failure.advise(404, || "upgrade the server".to_owned()))?;
    if !complete {
        note!(
            "the list is incomplete: a leader is missing or still counts, a handler has too many causes, or the token covers only a part of a service"
        );
    }
    if incidents.is_empty() {
        check_names(server, service, None).await?;
        if complete {
            note!("no invocation is stuck or has failed");
        }
    }
    let all = incidents.len() + more;
    incidents.truncate(options.limit);
    if incidents.len() < all {
        let (shown, all) = (incidents.len(), count(all, "incident"));
        note!("showing {shown} of {all}; use `--limit` or `--service`");
    }
    let target = target_options(&cli.target);
    if cli.json {
        return Ok(json_lines(incidents.iter().map(|incident| {
            let mut line = json!(incident);
            line["command"] = (incident.command() + &target).into();
            line
        })));
    }
    let blocks = incidents.iter().map(|it| {
        let (headline, cause, advice, command) =
            (it.headline(), it.cause(), it.advice(), it.command());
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

impl Incident {
    fn headline(&self) -> String {
        let failed = if self.kind == "failed" { self.count } else { 0 };
        let counts = [
            (self.retrying, "retrying"),
            (self.paused, "paused"),
            (failed, "failed"),
        ];
        let counts = counts.iter().filter(|(number, _)| 0 < *number);
        let counts: Vec<_> = counts
            .map(|(number, word)| format!("{number} {word}"))
            .collect();
        let releases = self
            .deployments
            .iter()
            .map(|it| match it["address"].as_str() {
                Some(address) => format!("revision {} at {address}", it["revision"]),
                None => format!(
                    "the removed deployment {}",
                    it["id"].as_str().unwrap_or_default()
                ),
            });
        let mut line = format!(
            "{}/{}: {}; oldest: {}",
            self.service,
            self.handler,
            counts.join(", "),
            since(elapsed(self.since))
        );
        if !self.deployments.is_empty() {
            line += &format!("; {}", releases.collect::<Vec<_>>().join(", "));
        }
        line
    }

    fn cause(&self) -> &str {
        match (&self.cause, &self.id) {
            (Some(cause), _) => cause,
            (None, Some(_)) => "paused by an operator",
            (None, None) => "further causes",
        }
    }

    fn advice(&self) -> &'static str {
        match self.advice.as_deref() {
            Some("resume") => "to continue them, run",
            Some("resume-on-latest") => "to continue them on the current release, run",
            Some("release") => "remove the cause, or register a fix or roll back; then run",
            Some("start-service") => "start the service, then run",
            Some("restart") => "to repeat them from the beginning, run",
            _ => "to list them, run",
        }
    }

    fn command(&self) -> String {
        let Some(id) = &self.id else {
            let status = if self.kind == "failed" {
                "failed"
            } else {
                "unfinished"
            };
            let [service, handler] = [&self.service, &self.handler].map(|it| shell_word(it));
            return format!(
                "abide invocations list --service {service} --handler {handler} --status {status}"
            );
        };
        let action = self.action.as_ref().unwrap_or(&Value::Null);
        let (verb, option) = match (action["operation"].as_str(), action["deployment"].as_str()) {
            (Some("resume"), Some("latest")) => ("resume", " --deployment latest"),
            (Some("resume"), _) => ("resume", ""),
            (Some("restart-as-new"), _) => ("restart", ""),
            _ => ("list", ""),
        };
        format!("abide invocations {verb} --incident {id}{option}")
    }
}
