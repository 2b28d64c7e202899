//! `abide schedules set`: creates a schedule, or changes what the command names.
//!
//! The admin API replaces a whole schedule, so the request repeats the other values. Start at [`set`].

use abide_input::cron::{self, Expression};
use abide_terminal::note;
use serde_json::{Map, Value, json};

use super::requests::{Request, Schedule, find, put};
use crate::arguments::{check_json, name_and_value, parts, text_or_stdin};
use crate::cli::SetSchedule;
use crate::failure::Failure;
use crate::server::Server;

/// The fields that stay whatever the times of the schedule are.
const KEPT_FIELDS: [&str; 5] = ["start", "end", "max_runs", "jitter", "overlap"];

/// Runs the command.
pub(super) async fn set(server: &Server, options: &SetSchedule) -> Result<(), Failure> {
    let mut request = definition(options)?;
    let existing = if options.reset { None } else { find(server, &options.name).await? };
    let is_change = existing.is_some();
    match existing {
        Some(existing) => keep_omitted(&mut request, options, existing),
        None if !names_times(options) => {
            let message = format!("the schedule '{}' needs its times", options.name);
            return Err(Failure::Usage { message, hint: "add `--cron '0 9 * * *'` or `--interval 15m`".to_owned() });
        }
        None => {}
    }
    match put(server, &options.name, &request).await {
        Ok(_) => Ok(()),
        Err(failure) if is_change => {
            Err(failure.advise(400, "the schedule keeps each value that you omit; add `--reset` to use the defaults"))
        }
        Err(failure) => Err(failure),
    }
}

fn names_times(options: &SetSchedule) -> bool {
    !options.cron.is_empty() || options.interval.is_some()
}

/// Adds the values of `existing` that the command does not name.
fn keep_omitted<S>(request: &mut Request, options: &SetSchedule, existing: Schedule<S>) {
    let mut kept = KEPT_FIELDS.to_vec();
    let expressions: Vec<_> = options.cron.iter().filter_map(|text| cron::parse(text).ok()).collect();
    if !names_times(options) {
        kept.extend(["cron", "time_zone", "interval", "offset"]);
    } else if options.interval.is_some()
        || expressions.iter().any(|expression| matches!(expression, Expression::Every(_)))
    {
        kept.push("offset");
    } else if expressions.iter().all(|expression| matches!(expression, Expression::Times { zone: None, .. })) {
        kept.push("time_zone");
    }
    if options.catch_up_window.is_none() {
        kept.extend(["catch_up_window", "catch_up_latest"]);
    }
    for field in kept {
        if let (None, Some(value)) = (request.fields.get(field), existing.fields.get(field)) {
            request.fields[field] = value.clone();
        }
    }
    if options.input.is_none() {
        request.payload = existing.payload;
    }
    for (name, value) in existing.fields["headers"].as_object().into_iter().flatten() {
        // The server adds a content type to each input.
        let is_obsolete = name == "content-type" && request.payload.is_none();
        if !is_obsolete && request.fields["headers"].get(name).is_none() {
            request.fields["headers"][name] = value.clone();
        }
    }
    // The kept values must not undo another change.
    request.fields["expected_version"] = existing.fields["version"].clone();
}

/// The request that creates a schedule from the command line.
fn definition(options: &SetSchedule) -> Result<Request, Failure> {
    let target = parts(&options.target)?;
    let (service, key, handler) = match target[..] {
        [service, key, handler] => (service, Some(key), handler),
        _ => (target[0], None, target[target.len() - 1]),
    };
    let payload = match &options.input {
        Some(input) => {
            let text = text_or_stdin(input)?;
            check_json(&text, "input")?;
            let payload: Option<_> = serde_json::from_str(&text).unwrap_or_default();
            if payload.is_none() {
                note!("warning: in a schedule, `null` means that the handler gets no input");
            }
            payload
        }
        None => None,
    };
    let mut headers = Map::new();
    for header in &options.headers {
        let (name, value) = name_and_value(header)?;
        headers.insert(name.to_ascii_lowercase(), value.into());
    }
    let mut body = json!({
        "service": service,
        "handler": handler,
        "key": key,
        "headers": headers,
        "cron": (!options.cron.is_empty()).then_some(&options.cron),
        "time_zone": options.time_zone,
        "interval": options.interval,
        "offset": options.offset,
        "start": options.start,
        "end": options.end,
        "max_runs": options.max_runs,
        "jitter": options.jitter,
        "overlap": options.overlap,
        "catch_up_window": options.catch_up_window,
    });
    if let Value::Object(fields) = &mut body {
        // The server has the defaults.
        fields.retain(|_, value| !value.is_null());
    }
    Ok(Request { fields: body, payload, state: () })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        options: SetSchedule,
    }

    /// The request with which `words` change a schedule that has most options.
    fn changed(words: &[&str]) -> Request {
        let existing = json!({
            "version": 3, "cron": ["0 9 * * *"], "time_zone": "Asia/Tokyo", "jitter": "5s", "overlap": "allow",
            "payload": 1, "headers": {"content-type": "application/json", "x-team": "a"},
            "catch_up_window": "1h", "catch_up_latest": true,
        });
        let Command { options } = Command::parse_from([&["set", "report", "Greeter/greet"], words].concat());
        let mut request = definition(&options).expect("a valid command");
        keep_omitted(&mut request, &options, Request::from(existing));
        request
    }

    #[test]
    fn a_value_stays_unless_it_is_named() {
        let request = changed(&["--cron", "0 8 * * *", "--jitter", "9s"]);
        assert_eq!(request.payload_text().as_deref(), Some("1"));
        let expected = json!({
            "service": "Greeter", "handler": "greet", "expected_version": 3,
            "cron": ["0 8 * * *"], "time_zone": "Asia/Tokyo", "jitter": "9s", "overlap": "allow",
            "headers": {"content-type": "application/json", "x-team": "a"},
            "catch_up_window": "1h", "catch_up_latest": true,
        });
        assert_eq!(request.fields, expected);
    }

    #[test]
    fn the_times_stay_unless_they_are_named() {
        let request = changed(&["--time-zone", "Europe/Berlin"]);
        assert_eq!(request.fields["cron"], json!(["0 9 * * *"]));
        assert_eq!(request.fields["time_zone"], "Europe/Berlin");
        assert_eq!(changed(&["--jitter", "1m"]).fields["time_zone"], "Asia/Tokyo");
    }

    #[test]
    fn a_value_that_would_contradict_the_command_is_dropped() {
        for times in [["--interval", "1h"], ["--cron", "@every 5m"], ["--cron", "CRON_TZ=UTC 0 8 * * *"]] {
            assert_eq!(changed(&times).fields.get("time_zone"), None, "{times:?}");
        }
        let request = changed(&["null", "--cron", "@daily", "--catch-up-window", "5m", "-H", "X-Team: b"]);
        assert!(request.payload.is_none());
        assert_eq!(request.fields["headers"], json!({"x-team": "b"}));
        assert_eq!(request.fields.get("catch_up_latest"), None);
    }
}
