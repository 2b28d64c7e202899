//! `abide schedules apply`: makes the schedules of a server equal to those that files declare.
//!
//! The server checks all schedules before the first one changes. Start at [`apply`].

use std::collections::BTreeMap;

use abide_terminal::{count, json_line, note, report};
use serde_json::value::RawValue;

use super::files::{Declared, FIELDS, declared};
use super::requests::{Request, Schedule, all, delete, find, put};
use super::show::{local, zone};
use crate::cli::{Apply, Cli};
use crate::failure::{Failure, confirm};
use crate::json::raw;
use crate::server::{Server, parameters};

/// The fields whose values can be read in another way than their author expects.
const READ_FIELDS: [&str; 4] = ["interval", "start", "end", "max_runs"];

/// What happens to a schedule.
#[derive(Debug)]
enum Change {
    Create { request: Request },
    Update { request: Request, differences: Vec<Difference> },
    Delete { version: u64 },
}

/// A field and its values.
#[derive(Debug)]
struct Difference {
    field: &'static str,
    from: Box<RawValue>,
    to: Box<RawValue>,
}

/// Applies the files. Returns the changes.
pub(super) async fn apply(server: &Server, options: &Apply, cli: &Cli) -> Result<String, Failure> {
    let declared = declared(&options.files)?;
    let mut changes = Vec::new();
    for (name, declared) in &declared {
        let compared = compare(server, name, declared).await;
        if let Some(change) = compared.map_err(|failure| declared.locate(name, failure))? {
            changes.push((name.clone(), change));
        }
    }
    let same = declared.len() - changes.len();
    if options.prune {
        for schedule in all(server).await? {
            let name = schedule.fields["name"].as_str().unwrap_or_default();
            if !declared.contains_key(name) {
                let version = schedule.fields["version"].as_u64().unwrap_or_default();
                changes.push((name.to_owned(), Change::Delete { version }));
            }
        }
    }
    if same > 0 {
        note!("{} already up to date", count(same, "schedule"));
    }
    if !options.dry_run {
        return carry_out(server, &changes, cli).await;
    }
    let texts = changes.iter().map(|(name, change)| text(name, change, false, cli.json));
    Ok(texts.collect())
}

/// What to do so that the schedule has this definition. `None` if it has.
async fn compare(server: &Server, name: &str, declared: &Declared) -> Result<Option<Change>, Failure> {
    let definition = &declared.definition;
    let existing = find(server, name).await?;
    let mut request = Request { payload: declared.payload.clone(), ..Request::from(definition.clone()) };
    request.fields["dry_run"] = true.into();
    // The server writes values in its own format.
    let wanted = put(server, name, &request).await?;
    request.fields["dry_run"] = false.into();
    let differences = existing.as_ref().map(|existing| differences(existing, &wanted));
    if differences.as_ref().is_some_and(Vec::is_empty) {
        return Ok(None);
    }
    for field in READ_FIELDS {
        let written = &definition[field];
        let stored = &wanted.fields[field];
        if !written.is_null() && written != stored {
            note!("{name}: reading the {field} {written} as {}", shown(&raw(stored)));
        }
    }
    // An end without a time of day is the beginning of that day, and excludes its runs.
    if let Some(last) = wanted.state.final_run_at {
        note!("{name}: the final run is on {}", local(last.0, &zone(&wanted.fields)));
    }
    let Some((existing, differences)) = existing.zip(differences) else {
        request.fields["expected_version"] = 0.into();
        return Ok(Some(Change::Create { request }));
    };
    request.fields["expected_version"] = existing.fields["version"].clone();
    Ok(Some(Change::Update { request, differences }))
}

fn differences<S>(existing: &Schedule<S>, wanted: &Schedule<S>) -> Vec<Difference> {
    let fields = FIELDS.into_iter().filter(|field| match *field {
        "payload" => existing.payload_text() != wanted.payload_text(),
        field => existing.fields[field] != wanted.fields[field],
    });
    let value = |schedule: &Schedule<S>, field: &str| match field {
        "payload" => raw(&schedule.payload),
        _ => raw(&schedule.fields[field]),
    };
    let difference = |field| Difference { field, from: value(existing, field), to: value(wanted, field) };
    fields.map(difference).collect()
}

async fn carry_out(server: &Server, changes: &[(String, Change)], cli: &Cli) -> Result<String, Failure> {
    let deletions = changes.iter().filter(|(_, change)| matches!(change, Change::Delete { .. }));
    let plan: Vec<String> = deletions.map(|(name, _)| format!("the schedule '{name}' will be deleted")).collect();
    if !plan.is_empty() {
        confirm(&plan, cli.yes)?;
    }
    let mut done = String::new();
    let mut failed = 0;
    for (name, change) in changes {
        let result = match change {
            Change::Create { request } | Change::Update { request, .. } => put(server, name, request).await.map(drop),
            Change::Delete { version } => {
                let version = version.to_string();
                let query = parameters(&[("expected_version", Some(&version))]);
                delete(server, name, &query).await
            }
        };
        match result {
            Ok(()) => done.push_str(&text(name, change, true, cli.json)),
            Err(failure) => {
                report(&failure, failure.hint().as_deref());
                failed += 1;
            }
        }
    }
    match failed {
        0 => Ok(done),
        _ => Err(Failure::Partial { done, what: "schedules", failed, total: changes.len() }),
    }
}

/// One line for a change that is done or planned.
fn text(name: &str, change: &Change, is_done: bool, json: bool) -> String {
    let (verb, differences) = match change {
        Change::Create { .. } => ("create", &[][..]),
        Change::Update { differences, .. } => ("update", &differences[..]),
        Change::Delete { .. } => ("delete", &[][..]),
    };
    if json {
        let fields = differences.iter().map(|difference| {
            let values = BTreeMap::from([("from", &difference.from), ("to", &difference.to)]);
            (difference.field, values)
        });
        let fields = raw(&BTreeMap::from_iter(fields));
        let change = [("name", raw(&name)), ("change", raw(&verb)), ("done", raw(&is_done)), ("fields", fields)];
        return json_line(&BTreeMap::from(change));
    }
    let end = if is_done { "d" } else { "" };
    let mut text = format!("{verb}{end} {name}\n");
    for Difference { field, from, to } in differences {
        text.push_str(&format!("  {field}: {} → {}\n", shown(from), shown(to)));
    }
    text
}

fn shown(value: &RawValue) -> String {
    match value.get() {
        "null" => "none".to_owned(),
        _ => json_line(&value).trim_end().to_owned(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_names_the_fields_that_differ() {
        let existing = json!({"service": "Greeter", "interval": "1h", "jitter": "5s", "runs": 7});
        let wanted = json!({"service": "Greeter", "interval": "30m", "payload": 1, "runs": 0});
        let change =
            Change::Update { request: Request::default(), differences: differences(&existing.into(), &wanted.into()) };
        expect![[r#"
            updated x
              payload: none → 1
              interval: "1h" → "30m"
              jitter: "5s" → none
        "#]]
        .assert_eq(&text("x", &change, true, false));
    }
}
