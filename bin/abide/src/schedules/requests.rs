//! Requests to the admin API about schedules.

use abide_admin_types::schedules::ScheduleState;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::failure::Failure;
use crate::server::{Server, decode, route};

/// A request for a schedule. The server parses its fields, so they stay as the user wrote them.
pub(super) type Request = Schedule<()>;

/// The JSON of a schedule.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Schedule<S = ScheduleState> {
    /// All fields except for the payload.
    #[serde(flatten)]
    pub(super) fields: Value,
    /// As text, because a [`Value`] would round its numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) payload: Option<Box<RawValue>>,
    #[serde(flatten, skip_serializing)]
    pub(super) state: S,
}

impl<S> Schedule<S> {
    /// The payload on one line. JSON has line breaks only between its tokens.
    pub(super) fn payload_text(&self) -> Option<String> {
        Some(one_line(self.payload.as_ref()?.get()))
    }

    /// The output for `--json`.
    pub(super) fn json_line(&self) -> String {
        // The fields are an object, so that this does not fail.
        one_line(&serde_json::to_string(self).unwrap_or_default()) + "\n"
    }
}

impl From<Value> for Request {
    fn from(mut fields: Value) -> Self {
        let payload = fields.as_object_mut().and_then(|object| object.remove("payload"));
        let payload = payload.and_then(|value| serde_json::value::to_raw_value(&value).ok());
        Self { fields, payload, state: () }
    }
}

fn one_line(json: &str) -> String {
    json.replace(['\n', '\r'], " ")
}

/// All schedules, without their payloads.
pub(super) async fn all(server: &Server) -> Result<Vec<Schedule>, Failure> {
    #[derive(Deserialize)]
    struct Listed {
        schedules: Vec<Schedule>,
    }
    let listed: Listed = server.get("/schedules").await?;
    Ok(listed.schedules)
}

/// One schedule.
pub(super) async fn get(server: &Server, name: &str) -> Result<Schedule, Failure> {
    let found = server.get(&route(&["schedules", name])).await;
    found.map_err(|failure| advise(failure, name))
}

/// One schedule, or `None` if it does not exist.
pub(super) async fn find(server: &Server, name: &str) -> Result<Option<Schedule>, Failure> {
    match get(server, name).await {
        Ok(existing) => Ok(Some(existing)),
        Err(failure) if failure.has_status(404) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Creates or replaces a schedule. Returns it.
pub(super) async fn put(server: &Server, name: &str, body: &Request) -> Result<Schedule, Failure> {
    let path = route(&["schedules", name]);
    let written = server.admin_with(Method::PUT, &path, Some(body)).await;
    decode(written.map_err(|failure| advise(failure, name))?).await
}

/// Runs an action on a schedule, such as `pause`.
pub(super) async fn post<T: DeserializeOwned>(
    server: &Server,
    name: &str,
    action: &str,
    body: Option<&Value>,
) -> Result<T, Failure> {
    let path = route(&["schedules", name, action]);
    let changed = server.admin(Method::POST, &path, body).await;
    decode(changed.map_err(|failure| advise(failure, name))?).await
}

/// Deletes a schedule. `query` can limit it to one version.
pub(super) async fn delete(server: &Server, name: &str, query: &str) -> Result<(), Failure> {
    let path = route(&["schedules", name]) + query;
    let deleted = server.admin(Method::DELETE, &path, None).await;
    deleted.map(drop).map_err(|failure| advise(failure, name))
}

fn advise(mut failure: Failure, name: &str) -> Failure {
    if let Failure::Rejected(rejection) = &mut failure
        && !rejection.message.contains(&format!("'{name}'"))
    {
        // Errors of the JSON parser name only the field.
        rejection.message = format!("schedule '{name}': {}", rejection.message);
    }
    failure
        .advise(404, "run `abide schedules` to see all schedules")
        .advise(422, "the options of `abide schedules set --help` are the fields of a schedule")
        .advise(409, "another change is in progress; try again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_keeps_its_numbers() {
        let json = r#"{"name":"x","payload":[51.248178375505404, 100000000000000000001, 1e999]}"#;
        let schedule: Request = serde_json::from_str(json).expect("a schedule");
        assert_eq!(schedule.fields["name"], "x");
        assert_eq!(schedule.json_line(), format!("{json}\n"));
    }
}
