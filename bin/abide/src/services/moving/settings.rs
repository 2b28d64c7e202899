//! Lists the settings that differ between the servers. A move copies none of them.

use abide_terminal::{inline, note};
use serde::Deserialize;
use serde_json::Value;

use super::group::{Service, Stage};
use super::source::Source;
use crate::failure::Failure;
use crate::server::{Server, retry};

/// What an operator or the configuration of a server can set.
const SETTINGS: [&str; 11] = [
    "/public",
    "/idempotency_retention",
    "/workflow_completion_retention",
    "/journal_retention",
    "/inactivity_timeout",
    "/abort_timeout",
    "/retry_policy/initial_interval",
    "/retry_policy/exponentiation_factor",
    "/retry_policy/max_interval",
    "/retry_policy/max_attempts",
    "/retry_policy/on_max_attempts",
];

#[derive(Deserialize, PartialEq)]
struct Rule {
    pattern: String,
    concurrency: u64,
}

pub(super) async fn list_differences(abide: &Server, source: &Source, group: &[Service]) -> Result<(), Failure> {
    for service in group {
        for difference in differences(service) {
            note!("{}: {difference}", service.name);
        }
    }
    let query = "select pattern, concurrency from sys_rules where concurrency is not null and not disabled";
    let in_abide: Vec<Rule> = retry(|| abide.rows(query)).await?;
    for rule in source.rows::<Rule>(query).await?.iter().filter(|rule| !in_abide.contains(rule)) {
        note!("only Restate limits the scope {} to a concurrency of {}", inline(&rule.pattern), rule.concurrency);
    }
    Ok(())
}

fn differences(service: &Service) -> impl Iterator<Item = String> {
    SETTINGS.into_iter().filter_map(|pointer| {
        let at_source = match (pointer, service.stage) {
            ("/public", Stage::Closed { was_public }) => was_public.to_string(),
            ("/public", Stage::Committed) => return None,
            _ => text(service.at_source.pointer(pointer)),
        };
        let in_abide = text(service.in_abide.pointer(pointer));
        let name = pointer[1..].replace('/', ".");
        (at_source != in_abide).then(|| format!("{name} is {at_source} in Restate, and stays {in_abide} in Abide"))
    })
}

fn text(setting: Option<&Value>) -> String {
    match setting {
        None | Some(Value::Null) => "unset".to_owned(),
        Some(Value::String(text)) => inline(text),
        Some(other) => other.to_string(),
    }
}
