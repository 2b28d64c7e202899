//! Schedules as text. Start at [`list`] and [`details`].

use abide_admin_types::schedules::{Run, ScheduleState, Skip};
use abide_terminal::{inline, json_lines, note, or_dash, table};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value;

use super::requests::Schedule;
use crate::format::{ago, ahead, field_lines};

/// The schedules as a table or as JSON lines.
pub(super) fn list(schedules: Vec<Schedule>, json: bool) -> String {
    if json {
        return json_lines(schedules.into_iter().map(|schedule| schedule.fields));
    }
    if schedules.is_empty() {
        note!("there are no schedules yet; create one with `abide schedules set`");
        return String::new();
    }
    let rows = schedules.iter().map(|Schedule { fields, state, .. }| {
        vec![
            text(fields, "name").to_owned(),
            target(fields),
            times(fields),
            next_run(state),
            or_dash(state.last_run.as_ref().map(|run| run.status.as_str())),
            or_dash(remark(state)),
        ]
    });
    let header = ["NAME", "HANDLER", "TIMES", "NEXT RUN", "LAST RUN", "REMARK"];
    table(&header, rows)
}

/// A schedule with its next times.
pub(super) fn details(schedule: &Schedule, next: &[Timestamp]) -> String {
    let payload = schedule.payload_text();
    let state = &schedule.state;
    let schedule = &schedule.fields;
    let zone = zone(schedule);
    let option = |name: &str| match &schedule[name] {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    let moment = |name: &str| Some(local(option(name)?.parse().ok()?, &zone));
    let mut shown = field_lines(&[
        ("name", option("name")),
        ("handler", Some(target(schedule))),
        ("payload", payload),
        ("times", Some(times(schedule))),
        ("offset", option("offset")),
        ("start", moment("start")),
        ("end", moment("end")),
        ("final run", state.final_run_at.map(|at| local(at.0, &zone))),
        ("jitter", option("jitter")),
        ("overlap", option("overlap")),
        ("catch-up window", option("catch_up_window")),
        ("late runs", (schedule["catch_up_latest"] == true).then(|| "the latest missed time always runs".to_owned())),
        ("runs", Some(runs(schedule, state.runs))),
        ("backfill", backfill(state, &zone)),
        ("paused", paused(state)),
        ("problem", option("problem")),
    ]);
    shown.push_str(&history(&state.history, &zone));
    if !next.is_empty() {
        let rows = next.iter().map(|at| vec![local(*at, &zone), ahead(*at)]);
        shown.push('\n');
        shown.push_str(&table(&["NEXT RUNS", ""], rows));
    }
    shown
}

/// A field of a schedule. Empty if it is missing.
pub(super) fn text<'a>(schedule: &'a Value, field: &str) -> &'a str {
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

fn next_run(state: &ScheduleState) -> String {
    if state.paused {
        return "paused".to_owned();
    }
    or_dash(state.next_run_at.map(|at| ahead(at.0)))
}

/// What an operator should know first.
fn remark(state: &ScheduleState) -> Option<&str> {
    let failure = state.last_run.as_ref().and_then(|run| run.failure.as_ref());
    let mut remarks = [&state.problem, &state.note].into_iter().chain(failure);
    remarks.find_map(|remark| remark.lines().next())
}

fn runs(schedule: &Value, runs: u64) -> String {
    match schedule["max_runs"].as_u64() {
        Some(most) => format!("{runs} of {most}"),
        None => runs.to_string(),
    }
}

/// The latest runs and skipped times, the latest first.
fn history(runs: &[Run], zone: &TimeZone) -> String {
    if runs.is_empty() {
        return String::new();
    }
    let rows = runs.iter().map(|run| {
        vec![
            local(run.scheduled_at.0, zone),
            run.status.as_str().to_owned(),
            or_dash(run.invocation_id.as_ref()),
            or_dash(reason(run)),
        ]
    });
    let header = ["LATEST RUNS", "STATUS", "INVOCATION", "REASON"];
    format!("\n{}", table(&header, rows))
}

fn reason(run: &Run) -> Option<&str> {
    match &run.reason {
        Some(Skip::Missed) => Some("no leader was available in time"),
        Some(Skip::StillRunning) => Some("the previous run had not ended"),
        Some(Skip::Taken) => Some("not run: another schedule has started the workflow with the same key"),
        Some(Skip::Other(other)) => Some(other),
        None => run.failure.as_ref()?.lines().next(),
    }
}

fn backfill(state: &ScheduleState, zone: &TimeZone) -> Option<String> {
    let until = local(state.backfill.as_ref()?.until.0, zone);
    Some(match state.queued_backfills.len() {
        0 => format!("until {until}"),
        queued => format!("until {until}, then {queued} more"),
    })
}

fn paused(state: &ScheduleState) -> Option<String> {
    let since = ago(state.modified_at.0);
    state.paused.then(|| match &*state.note {
        "" => format!("since {since}"),
        note => format!("since {since}, {note}"),
    })
}

/// The time zone of the schedule, or UTC if this program does not know it.
pub(super) fn zone(schedule: &Value) -> TimeZone {
    let zone = schedule["time_zone"].as_str();
    let zone = zone.and_then(abide_input::time::zone);
    zone.unwrap_or(TimeZone::UTC)
}

/// Such as `Mon 2027-02-01 09:00:00 CET`.
pub(super) fn local(at: Timestamp, zone: &TimeZone) -> String {
    let local = at.to_zoned_datetime(zone.clone());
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
            "created_at": "2027-01-01T00:00:00Z", "modified_at": "2027-01-01T00:00:00Z",
            "history": [
                {
                    "scheduled_at": "2027-01-29T09:00:00Z", "started_at": "2027-01-29T09:00:00Z",
                    "invocation_id": "inv_1", "status": "failed", "failure": "no coffee\nat line 3",
                },
                {"scheduled_at": "2027-01-28T09:00:00Z", "status": "skipped", "reason": "missed"},
            ],
        });
        let schedule = serde_json::from_str(&schedule.to_string()).expect("a schedule");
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
        .assert_eq(&details(&schedule, &[]));
    }
}
