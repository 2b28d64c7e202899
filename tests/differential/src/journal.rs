//! Reads the rows of a run with SQL and normalizes them, so that they can be compared between servers.
//!
//! Labels replace invocation ids. Commands keep their order, which handlers determine. Notifications are sorted,
//! because their order depends on timing. Start at [`of_run`].

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde_json::{Value, json};

use crate::interpreter::{BEFORE, NEVER_ENDS, normalized};
use crate::world::World;

/// The maximum number of reads until two are equal.
const READS: usize = 40;

/// The invocations of a run with their journals, the state and the promises.
pub async fn of_run(world: &World, run: &str) -> Value {
    let mut before = Value::Null;
    for _ in 0..READS {
        let (rows, settled) = read(world, run).await;
        if rows == before && settled {
            return rows;
        }
        before = rows;
        tokio::time::sleep(Duration::from_millis(150)).await;
    }
    before
}

/// The rows, and whether no invocation waits for a timer or a retry.
async fn read(world: &World, run: &str) -> (Value, bool) {
    let mut settled = true;
    let invocations = world.ledger().invocations(run);
    let ids: Vec<String> = invocations.values().map(|id| format!("'{id}'")).collect();
    let ids = ids.join(",");
    if ids.is_empty() {
        return (Value::Null, settled);
    }
    let labels: HashMap<&str, &str> = invocations
        .iter()
        // Whether an interrupted caller has reached its call depends on timing.
        .filter(|(label, _)| !label.ends_with(" waits") && !label.ends_with(NEVER_ENDS))
        .map(|(label, id)| (id.as_str(), label.as_str()))
        .collect();
    let mut invocations_by_label: BTreeMap<&str, Value> = BTreeMap::new();
    let statuses = query(
        world,
        &format!(
            "SELECT id, status, completion_result, completion_failure, target_service_name, \
             target_service_ty, target_handler_name, invoked_by, invoked_by_service_name, \
             invoked_by_id, invoked_by_target, journal_size, journal_commands_size \
             FROM sys_invocation WHERE id IN ({ids})"
        ),
    )
    .await;
    for mut row in statuses {
        let id = row["id"].take();
        let Some(label) = id.as_str().and_then(|id| labels.get(id)) else {
            continue;
        };
        if let Some(caller) = row["invoked_by_id"].as_str() {
            row["invoked_by_id"] = json!(labels.get(caller));
        }
        if let Some(target) = row["invoked_by_target"].as_str() {
            row["invoked_by_target"] = json!(target.replace(run, "run"));
        }
        if let Some(failure) = row["completion_failure"].as_str() {
            let failure = match failure.split_once("] ") {
                Some((code, message)) => format!("{code}] {}", normalized(message)),
                None => failure.to_owned(),
            };
            row["completion_failure"] = json!(failure);
        }
        let status = row["status"].as_str().unwrap_or_default();
        settled &= !["backing-off", "ready", "pending", "scheduled"].contains(&status);
        if status != "completed" {
            // Whether it is suspended depends on timing.
            row["status"] = json!("not completed");
        }
        invocations_by_label.insert(label, json!({ "invocation": row, "commands": [], "notifications": [] }));
    }
    let entries = query(
        world,
        &format!(
            "SELECT id, index, entry_type, name, entry_lite_json FROM sys_journal \
             WHERE id IN ({ids}) ORDER BY id, index"
        ),
    )
    .await;
    for row in entries {
        let Some(label) = row["id"].as_str().and_then(|id| labels.get(id)) else {
            continue;
        };
        let entry_type = row["entry_type"].as_str().unwrap_or_default();
        let list = if entry_type.starts_with("Notification") { "notifications" } else { "commands" };
        let callee = callee(&row).map(|callee| callee.replace(run, "run"));
        let entry = json!([entry_type, row["name"], callee]);
        if let Some(entries) =
            invocations_by_label.get_mut(label).and_then(|invocation| invocation[list].as_array_mut())
        {
            entries.push(entry);
        }
    }
    for (label, invocation) in &mut invocations_by_label {
        remove_timing_dependent_entries(label, invocation);
        if let Some(notifications) = invocation["notifications"].as_array_mut() {
            notifications.sort_by_key(Value::to_string);
        }
    }
    let state = format!(
        "SELECT service_name, service_key, key, value_utf8 FROM state \
         WHERE service_key LIKE '{run}-%' ORDER BY service_name, service_key, key"
    );
    let promises = format!(
        "SELECT service_key, key, completed, completion_success_value_utf8, \
         completion_failure FROM sys_promise WHERE service_key LIKE '{run}-%' \
         ORDER BY service_key, key"
    );
    let rows = json!({
        "invocations": invocations_by_label,
        "state": without_run(query(world, &state).await, run),
        "promises": without_run(query(world, &promises).await, run),
    });
    (rows, settled)
}

/// Removes entries that depend on when an interruption arrives. The client learns that a handler waits before the
/// server has stored all its commands, and a cancelled handler may or may not receive the results of the calls that it
/// cancels.
fn remove_timing_dependent_entries(label: &str, invocation: &mut Value) {
    if invocation["invocation"]["completion_failure"] == "[409] cancelled" {
        invocation["notifications"] = json!([]);
        invocation["invocation"]["journal_size"] = Value::Null;
    }
    let last = format!("{label}{BEFORE}");
    let Some(commands) = invocation["commands"].as_array_mut() else {
        return;
    };
    let Some(place) = commands.iter().position(|command| command[1] == *last) else {
        return;
    };
    commands.truncate(place + 1);
    invocation["notifications"] = json!([]);
    for size in ["journal_size", "journal_commands_size"] {
        invocation["invocation"][size] = Value::Null;
    }
}

/// The target of a call. Read from the entry, because not every server fills `invoked_target`.
fn callee(row: &Value) -> Option<String> {
    let entry: Value = serde_json::from_str(row["entry_lite_json"].as_str()?).ok()?;
    let command = entry["Command"].as_object()?.values().next()?;
    let target = command["invocation_target"].as_object()?.values().next()?;
    let parts = ["name", "key", "handler"].map(|part| target[part].as_str());
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join("/"))
}

fn without_run(mut rows: Vec<Value>, run: &str) -> Vec<Value> {
    for row in &mut rows {
        if let Some(key) = row["service_key"].as_str() {
            row["service_key"] = json!(key.replace(run, "run"));
        }
    }
    rows
}

async fn query(world: &World, sql: &str) -> Vec<Value> {
    let rows = world.api().query(&world.admins[0], sql).await;
    rows.unwrap_or_else(|error| vec![json!({ "error": error })])
}
