//! Schedules as text. Start at [`list`] and [`details`].

use abide_terminal::{inline, json_lines, note, or_dash, since, table, until};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::requests::Schedule;

/// The schedules as a table or as JSON lines.
pub(super) fn list(schedules: Vec<Value>, json: bool) -> String {
    if json {
        return json_lines(schedules);
    }
    if schedules.is_empty() {
        note!("there are no schedules yet; create one with `abide schedules set`");
        return String::new();
    }
    let rows = schedules.iter().map(|schedule| {
        vec![
            text(schedule, "name").to_owned(),
            target(schedule),
            times(schedule),
            next_run(schedule),
            or_dash(schedule["last_run"]["status"].as_str()),
            or_dash(remark(schedule)),
        ]
    });
    let header = ["NAME", "HANDLER", "TIMES", "NEXT RUN", "LAST RUN", "REMARK"];
    table(&header, rows)
}

/// A schedule with its next times.
pub(super) fn details(schedule: &Schedule, next: &[Timestamp]) -> String {
    let (payload, schedule) = (schedule.payload_text(), &schedule.fields);
    let option = |name: &str| match &schedule[name] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let moment = |name: &str| time(&schedule[name]).map(|at| local(at, &zone(schedule)));
    let lines = [
        ("name", option("name")),
        ("handler", Some(target(schedule))),
        ("payload", payload),
        ("times", Some(times(schedule))),
        ("offset", option("offset")),
        ("start", moment("start")),
        ("end", moment("end")),
        ("jitter", option("jitter")),
        ("overlap", option("overlap")),
        ("catch-up window", option("catch_up_window")),
        ("runs", Some(runs(schedule))),
        ("backfill", backfill(schedule)),
        ("paused", paused(schedule)),
        ("problem", option("problem")),
    ];
    let mut shown = String::new();
    for (name, value) in lines {
        if let Some(value) = value {
            let name = format!("{name}:");
            shown.push_str(&format!("{name:<17}{value}\n"));
        }
    }
    shown.push_str(&history(schedule));
    if !next.is_empty() {
        let zone = zone(schedule);
        let rows = next
            .iter()
            .map(|at| vec![local(*at, &zone), until(distance(Timestamp::now(), *at))]);
        shown.push('\n');
        shown.push_str(&table(&["NEXT RUNS", ""], rows));
    }
    shown
}

fn text<'a>(schedule: &'a Value, field: &str) -> &'a str {
    schedule[field].as_str().unwrap_or_default()
}

fn target(schedule: &Value) -> String {
    let [service, handler] = ["service", "handler"].map(|field| text(schedule, field));
    match schedule["key"].as_str() {
        Some(key) => format!("{service}/{}/{handler}", inline(key)),
        None => format!("{service}/{handler}"),
    }
}

/// Such as `0 9 * * MON-FRI (Europe/Berlin)` or `every 1h`.
fn times(schedule: &Value) -> String {
    if let Some(interval) = schedule["interval"].as_str() {
        return format!("every {interval}");
    }
    let cron = schedule["cron"].as_array().into_iter().flatten();
    let cron: Vec<&str> = cron.filter_map(Value::as_str).collect();
    let zone = schedule["time_zone"].as_str().unwrap_or("UTC");
    format!("{} ({zone})", cron.join(", "))
}

fn next_run(schedule: &Value) -> String {
    if schedule["paused"] == true {
        return "paused".to_owned();
    }
    let next = time(&schedule["next_run_at"]);
    or_dash(next.map(|at| until(distance(Timestamp::now(), at))))
}

/// What an operator should know first.
fn remark(schedule: &Value) -> Option<&str> {
    let remarks = [
        &schedule["problem"],
        &schedule["note"],
        &schedule["last_run"]["failure"],
    ];
    let remark = remarks.into_iter().find_map(Value::as_str)?;
    remark.lines().next()
}

fn runs(schedule: &Value) -> String {
    let runs = schedule["runs"].as_u64().unwrap_or_default();
    match schedule["max_runs"].as_u64() {
        Some(most) => format!("{runs} of {most}"),
        None => runs.to_string(),
    }
}

/// The latest runs and skipped times, the latest first.
fn history(schedule: &Value) -> String {
    let runs = schedule["history"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    if runs.is_empty() {
        return String::new();
    }
    let zone = zone(schedule);
    let rows = runs.iter().map(|run| {
        let at = time(&run["scheduled_at"]).map(|at| local(at, &zone));
        vec![
            or_dash(at),
            text(run, "status").to_owned(),
            or_dash(run["invocation_id"].as_str()),
            or_dash(reason(run)),
        ]
    });
    let header = ["LATEST RUNS", "STATUS", "INVOCATION", "REASON"];
    format!("\n{}", table(&header, rows))
}

fn reason(run: &Value) -> Option<&str> {
    match run["reason"].as_str() {
        Some("missed") => Some("no leader was available in time"),
        Some("still-running") => Some("the previous run had not ended"),
        Some(other) => Some(other),
        None => run["failure"].as_str()?.lines().next(),
    }
}

fn backfill(schedule: &Value) -> Option<String> {
    let until = time(&schedule["backfill"]["until"])?;
    let until = local(until, &zone(schedule));
    Some(match schedule["queued_backfills"].as_array() {
        Some(queued) => format!("until {until}, then {} more", queued.len()),
        None => format!("until {until}"),
    })
}

fn paused(schedule: &Value) -> Option<String> {
    let since = time(&schedule["modified_at"]).filter(|_| schedule["paused"] == true)?;
    let since = since_time(since);
    Some(match text(schedule, "note") {
        "" => since,
        note => format!("{since}, {note}"),
    })
}

fn since_time(at: Timestamp) -> String {
    format!("since {}", since(distance(at, Timestamp::now())))
}

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// Milliseconds between two moments. Clocks can differ, so that the second one is earlier.
fn distance(from: Timestamp, to: Timestamp) -> u64 {
    u64::try_from(to.as_millisecond() - from.as_millisecond()).unwrap_or(0)
}

/// The time zone of the schedule, or UTC if this program does not know it.
pub(super) fn zone(schedule: &Value) -> TimeZone {
    let zone = schedule["time_zone"].as_str();
    let zone = zone.and_then(abide_input::time::zone);
    zone.unwrap_or(TimeZone::UTC)
}

/// Such as `Mon 2027-02-01 09:00:00 CET`.
pub(super) fn local(at: Timestamp, zone: &TimeZone) -> String {
    let local = at.to_zoned(zone.clone());
    local.strftime("%a %Y-%m-%d %H:%M:%S %Z").to_string()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_schedule_is_shown_with_its_state() {
        let schedule = json!({
            "name": "report", "service": "Greeter", "handler": "greet", "payload": "Ada",
            "cron": ["0 9 * * MON-FRI"], "time_zone": "UTC", "overlap": "skip", "catch_up_window": "1h",
            "runs": 3, "max_runs": 5, "paused": false,
            "history": [
                {
                    "scheduled_at": "2027-01-29T09:00:00Z", "started_at": "2027-01-29T09:00:00Z",
                    "invocation_id": "inv_1", "status": "failed", "failure": "no coffee\nat line 3",
                },
                {"scheduled_at": "2027-01-28T09:00:00Z", "status": "skipped", "reason": "missed"},
            ],
        });
        expect![[r#"
            name:            report
            handler:         Greeter/greet
            payload:         "Ada"
            times:           0 9 * * MON-FRI (UTC)
            overlap:         skip
            catch-up window: 1h
            runs:            3 of 5

            LATEST RUNS                  STATUS   INVOCATION  REASON
            Fri 2027-01-29 09:00:00 UTC  failed   inv_1       no coffee
            Thu 2027-01-28 09:00:00 UTC  skipped  -           no leader was available in time
        "#]]
        .assert_eq(&details(&schedule.into(), &[]));
    }
}
