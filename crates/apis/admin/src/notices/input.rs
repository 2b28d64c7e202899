//! The input of the incident handler. Start at [`write`].

use std::collections::BTreeMap;

use abide_admin_types::Time;
use abide_admin_types::incidents::{Incident, Kind};
use serde::Serialize;

use super::selection::handler_of;

/// The most incidents that one input lists. A chat limits the length of a message.
const LISTED_MAX: usize = 20;

#[derive(Serialize)]
struct Input<'a> {
    incidents: Vec<Listed<'a>>,
    /// The number of further new incidents.
    more: usize,
    /// The overview of the web UI, which has all incidents.
    link: String,
}

#[derive(Serialize)]
struct Listed<'a> {
    id: Option<&'a str>,
    state: &'static str,
    handler: String,
    cause: String,
    count: u64,
    example: String,
    since: Time,
    link: String,
}

/// The JSON for these incidents. `admin_url` has no slash at its end.
pub(super) fn write(new: &[&Incident], admin_url: &str) -> String {
    // The first incident of each handler comes before the second of any, so that no handler hides another.
    let mut counts = BTreeMap::<_, usize>::new();
    let mut ordered = Vec::new();
    for incident in new {
        let turn = counts.entry(handler_of(incident)).or_default();
        ordered.push((*turn, *incident));
        *turn += 1;
    }
    ordered.sort_by_key(|(turn, _)| *turn);
    let incidents = ordered.iter().take(LISTED_MAX).map(|(_, incident)| listed(incident, admin_url)).collect();
    let input = Input { incidents, more: new.len().saturating_sub(LISTED_MAX), link: format!("{admin_url}/ui/") };
    serde_json::to_string(&input).expect("all keys are strings")
}

/// The cause in words, also if the incident has none.
pub(super) fn cause(incident: &Incident) -> String {
    let without_cause = if incident.id.is_some() { "paused by an operator" } else { "further causes" };
    incident.cause.as_deref().unwrap_or(without_cause).to_owned()
}

fn listed<'a>(incident: &'a Incident, admin_url: &str) -> Listed<'a> {
    let (state, status_in_ui) = match incident.kind {
        Kind::Failed => ("failed", "failed"),
        Kind::Waiting => ("waiting", "active"),
        _ if incident.paused > 0 => ("paused", "attention"),
        _ => ("retrying", "attention"),
    };
    // Neither the name of a service nor an id has a character that needs escaping.
    let mut link = format!("{admin_url}/ui/invocations?service={}&status={status_in_ui}", incident.service);
    link.extend(incident.id.as_ref().map(|id| format!("&incident={id}")));
    Listed {
        id: incident.id.as_deref(),
        state,
        handler: handler_of(incident),
        cause: cause(incident),
        count: incident.count,
        example: incident.example.clone().unwrap_or_else(|| cause(incident)),
        since: incident.since,
        link,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn failed(service: &str, number: usize) -> Incident {
        Incident {
            id: Some(format!("inc_{number}")),
            kind: Kind::Failed,
            service: service.to_owned(),
            handler: "run".to_owned(),
            cause: Some("[500] no user *".to_owned()),
            example: Some("[500] no user 7".to_owned()),
            count: 100,
            ..Incident::default()
        }
    }

    #[test]
    fn a_thousand_causes_of_one_handler_do_not_hide_another_handler() {
        let mut all = Vec::from_iter((0..1000).map(|number| failed("Noisy", number)));
        all.push(failed("Quiet", 1000));
        let input: Value = serde_json::from_str(&write(&Vec::from_iter(&all), "http://admin:9070")).unwrap();
        let expected = json!({
            "id": "inc_1000",
            "state": "failed",
            "handler": "Quiet/run",
            "cause": "[500] no user *",
            "count": 100,
            "example": "[500] no user 7",
            "since": Time::default(),
            "link": "http://admin:9070/ui/invocations?service=Quiet&status=failed&incident=inc_1000",
        });
        assert_eq!(input["incidents"][1], expected);
        assert_eq!((input["incidents"].as_array().unwrap().len(), &input["more"]), (20, &json!(981)));
    }
}
