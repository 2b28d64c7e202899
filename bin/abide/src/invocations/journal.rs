//! The journal of an invocation as steps.
//!
//! A command and the notification of its result are two entries with a common completion id: their times are the
//! begin and the end of one [`Step`]. Start at [`load`].

use std::collections::HashMap;

use abide_service_protocol::NotificationId;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::payload::Payload;
use crate::failure::Failure;
use crate::server::{Server, quote};

/// The largest entry whose content is downloaded.
const ENTRY_BYTES_MAX: u64 = 16 << 10;
/// The input and the output, which have a higher limit.
const ENDS: [&str; 2] = ["Command: Input", "Command: Output"];
const END_BYTES_MAX: u64 = 1 << 20;
/// Further entries are downloaded only if they are small.
const ENTRIES_MAX: u32 = 1000;
const SMALL_BYTES_MAX: u64 = 256;

/// A row of `sys_journal`.
#[derive(Debug, Deserialize)]
pub(super) struct Entry {
    index: u32,
    /// `Command: Run` or `Notification: Run`.
    entry_type: String,
    name: Option<String>,
    invoked_target: Option<String>,
    appended_at: Option<Timestamp>,
    entry_lite_json: Option<String>,
    /// In hexadecimal, unless it is large.
    raw: Option<String>,
    raw_length: u64,
}

/// What a handler has done and received.
#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) steps: Vec<Step>,
    /// The completed awakeables and the named signals, which have no commands.
    pub(super) signals: Vec<Step>,
    /// The size of all entries.
    pub(super) bytes: u64,
}

/// A command with its result.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Step {
    /// The index of the command in the journal.
    pub(super) index: u32,
    /// The name of the command, such as `Run`, `Sleep` or `Call`.
    pub(super) kind: String,
    /// The name of a run, the target of a call, or the key of a state. Can be empty.
    pub(super) name: String,
    pub(super) begin: Option<Timestamp>,
    pub(super) outcome: Outcome,
    /// The id under which the result arrives.
    pub(super) completion: Option<u64>,
    /// Its result, or else the value that it passes on.
    pub(super) payload: Option<Payload>,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Open,
    Succeeded(Option<Timestamp>),
    Failed(Option<Timestamp>),
}

/// The content of an entry.
#[derive(Deserialize)]
struct Content {
    index: u32,
    raw: String,
}

/// Reads the whole journal, and the contents of its small entries.
pub(super) async fn load(server: &Server, id: &str) -> Result<Journal, Failure> {
    let rows = format!("sys_journal where id = {}", quote(id));
    let query =
        format!("select index, entry_type, name, invoked_target, appended_at, entry_lite_json, raw_length from {rows}");
    let mut entries: Vec<Entry> = server.rows(&query).await?;
    // The server would need memory for all entries to sort them.
    entries.sort_by_key(|entry| entry.index);
    // The server reads no value above the limit of the first condition.
    let ends = entries.iter().filter(|entry| ENDS.contains(&entry.entry_type.as_str()));
    let ends = ends.map(|entry| entry.raw_length).filter(|length| *length <= END_BYTES_MAX);
    let bytes_max = ends.fold(ENTRY_BYTES_MAX, u64::max);
    let query = format!(
        "select index, raw from {rows} and raw_length <= {bytes_max} and (raw_length <= {SMALL_BYTES_MAX} \
         or index < {ENTRIES_MAX} and raw_length <= {ENTRY_BYTES_MAX} or entry_type in ({}))",
        ENDS.map(quote).join(", ")
    );
    for content in server.rows::<Content>(&query).await? {
        if let Ok(position) = entries.binary_search_by_key(&content.index, |entry| entry.index) {
            entries[position].raw = Some(content.raw);
        }
    }
    Ok(combine(&entries))
}

/// Combines commands and their notifications.
fn combine(entries: &[Entry]) -> Journal {
    let mut steps = Vec::<Step>::new();
    let mut signals = Vec::new();
    // The positions of steps by the completion id that they wait for.
    let mut results: HashMap<u64, usize> = HashMap::new();
    for entry in entries {
        let lite = entry.entry_lite_json.as_deref().unwrap_or("null");
        // An entry that cannot be read has only its name.
        let lite: Value = serde_json::from_str(lite).unwrap_or_default();
        if let Some(kind) = entry.entry_type.strip_prefix("Command: ") {
            let body = &lite["Command"][kind];
            let step = step(entry, kind, body);
            if let Some(completion) = step.completion {
                results.insert(completion, steps.len());
            }
            steps.push(step);
            continue;
        }
        let notification = &lite["Notification"];
        let outcome = match notification["result"].as_str() {
            Some("Failure") => Outcome::Failed(entry.appended_at),
            _ => Outcome::Succeeded(entry.appended_at),
        };
        let completion = notification["id"]["CompletionId"].as_u64();
        if let Some(position) = completion.and_then(|id| results.get(&id)) {
            steps[*position].outcome = outcome;
            steps[*position].payload = entry.payload();
        } else if let Some((kind, name)) = signal(&notification["id"]) {
            signals.push(Step {
                index: entry.index,
                kind: kind.to_owned(),
                name,
                begin: None,
                outcome,
                completion: None,
                payload: entry.payload(),
            });
        }
    }
    Journal { steps, signals, bytes: entries.iter().map(|entry| entry.raw_length).sum() }
}

/// The kind and the name of a signal. Awakeables are numbered from 1 in the order of their creation.
fn signal(id: &Value) -> Option<(&'static str, String)> {
    if let Some(name) = id["SignalName"].as_str() {
        return Some(("Signal", name.to_owned()));
    }
    let first = NotificationId::FIRST_AWAKEABLE.into();
    let number = id["SignalIndex"].as_u64()?.checked_sub(first)? + 1;
    Some(("Awakeable", format!("#{number}")))
}

impl Entry {
    fn payload(&self) -> Option<Payload> {
        Payload::read(&self.entry_type, self.raw.as_deref(), self.raw_length)
    }
}

fn step(entry: &Entry, kind: &str, body: &Value) -> Step {
    let text = |field: &str| body[field].as_str().map(str::to_owned);
    let completion = body["result_completion_id"].as_u64();
    let completion = completion.or_else(|| body["completion_id"].as_u64());
    let named = entry.name.clone().filter(|name| !name.is_empty());
    let name = named.or_else(|| entry.invoked_target.clone());
    Step {
        index: entry.index,
        kind: kind.to_owned(),
        name: name.or_else(|| text("key")).or_else(|| text("id")).unwrap_or_default(),
        begin: entry.appended_at,
        outcome: match (completion, body["result"].as_str()) {
            (Some(_), _) => Outcome::Open,
            (None, Some("Failure")) => Outcome::Failed(entry.appended_at),
            (None, _) => Outcome::Succeeded(entry.appended_at),
        },
        completion,
        payload: entry.payload(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn entry(index: u32, entry_type: &str, lite: &str) -> Entry {
        Entry {
            index,
            entry_type: entry_type.to_owned(),
            name: Some("charge".to_owned()),
            invoked_target: None,
            appended_at: Timestamp::from_millisecond(i64::from(index)).ok(),
            entry_lite_json: Some(lite.to_owned()),
            raw: None,
            raw_length: 0,
        }
    }

    #[test]
    fn a_result_completes_the_step_that_waits_for_it() {
        let run = entry(1, "Command: Run", r#"{"Command":{"Run":{"completion_id":3}}}"#);
        let result = entry(2, "Notification: Run", r#"{"Notification":{"id":{"CompletionId":3},"result":"Failure"}}"#);
        let open = combine(std::slice::from_ref(&run)).steps;
        assert_eq!(open[0].outcome, Outcome::Open);
        let done = combine(&[run, result]).steps;
        let at = Timestamp::from_millisecond(2).unwrap();
        assert_eq!(done.len(), 1);
        assert_eq!(done[0].outcome, Outcome::Failed(Some(at)));
    }

    #[test]
    fn the_id_of_a_callee_does_not_complete_its_call() {
        let call = entry(
            1,
            "Command: Call",
            r#"{"Command":{"Call":{"invocation_id_completion_id":1,"result_completion_id":2}}}"#,
        );
        let told = entry(
            2,
            "Notification: CallInvocationId",
            r#"{"Notification":{"id":{"CompletionId":1},"result":"Success"}}"#,
        );
        let steps = combine(&[call, told]).steps;
        assert_eq!(steps[0].outcome, Outcome::Open);
    }
}
