//! The JSON in columns: journal entries, events and awaited futures.

use std::fmt::Write as _;

use abide_service_protocol::proto as sdk;
use abide_state_machine::proto as state;
use bytes::Bytes;
use prost::Message as _;

mod entry;
mod part;
mod writer;

pub(crate) use entry::{Callee, callee_completion, entry, entry_type, invoked_target, lite};
pub(crate) use part::part_of;
pub(crate) use writer::object;
use writer::{Object, put_text};

/// Maximum depth of a tree of futures. Deeper ones are shown as unknown.
const FUTURE_DEPTH_MAX: usize = 32;

/// The future that an invocation awaits.
#[derive(Debug, Default)]
pub(crate) struct AwaitedFuture {
    pub(crate) completions: Vec<u32>,
    pub(crate) signals: Vec<u32>,
    pub(crate) tree: String,
}

impl AwaitedFuture {
    /// Decodes the stored form.
    pub(crate) fn read(awaiting: &Bytes) -> Option<Self> {
        if awaiting.is_empty() {
            return None;
        }
        let mut waits = Self::default();
        let mut tree = String::new();
        waits.walk(awaiting.clone(), FUTURE_DEPTH_MAX, &mut tree)?;
        waits.tree = tree;
        Some(waits)
    }

    fn walk(&mut self, bytes: Bytes, depth_left: usize, out: &mut String) -> Option<()> {
        let future = sdk::Future::decode(bytes).ok()?;
        let name = match future.combinator_type {
            1 => "FirstCompleted",
            2 => "AllCompleted",
            3 => "FirstSucceededOrAllFailed",
            4 => "AllSucceededOrFirstFailed",
            _ => "Unknown",
        };
        let mut object = Object::new(out);
        let list = object.member(name);
        list.push('[');
        let mut is_first = true;
        let mut separate = |list: &mut String| {
            if !std::mem::take(&mut is_first) {
                list.push(',');
            }
        };
        for id in &future.waiting_completions {
            separate(list);
            let _ = write!(list, "{{\"Single\":{{\"CompletionId\":{id}}}}}");
        }
        for index in &future.waiting_signals {
            separate(list);
            let _ = write!(list, "{{\"Single\":{{\"SignalIndex\":{index}}}}}");
        }
        for name in &future.waiting_named_signals {
            separate(list);
            list.push_str("{\"Single\":{\"SignalName\":");
            put_text(list, name);
            list.push_str("}}");
        }
        self.completions.extend(future.waiting_completions);
        self.signals.extend(future.waiting_signals);
        for nested in future.nested_futures {
            separate(list);
            match depth_left.checked_sub(1) {
                Some(depth_left) => self.walk(nested, depth_left, list)?,
                None => list.push_str("{\"Unknown\":[]}"),
            }
        }
        list.push(']');
        object.end();
        Some(())
    }
}

/// The type and JSON of an event.
pub(crate) fn event(event: &state::JournalEvent) -> (&'static str, String) {
    use state::journal_event::Kind;
    match &event.kind {
        Some(Kind::TransientError(failure)) => (
            "TransientError",
            object(|event| {
                event.text("ty", "TransientError");
                put_failure(event, failure);
            }),
        ),
        Some(Kind::Paused(failure)) => (
            "Paused",
            object(|event| {
                event.text("ty", "Paused");
                if failure.failure.is_some() {
                    event.object("last_failure", |object| put_failure(object, failure));
                }
            }),
        ),
        Some(Kind::Suspended(awaiting)) => (
            "Suspended",
            object(|event| {
                event.text("ty", "Suspended");
                if let Some(waits) = AwaitedFuture::read(awaiting) {
                    event.raw("awaiting_on", &waits.tree);
                }
            }),
        ),
        None => ("Unknown", "{\"ty\":\"Unknown\"}".to_owned()),
    }
}

fn put_failure(out: &mut Object<'_>, failure: &state::AttemptFailure) {
    let error = failure.failure.clone().unwrap_or_default();
    out.number("error_code", error.code);
    out.text("error_message", &error.message);
    if let Some(stacktrace) = error.stacktrace.as_deref().filter(|text| !text.is_empty()) {
        out.text("error_stacktrace", stacktrace);
    }
    if !failure.documented_code.is_empty() {
        out.text("restate_doc_error_code", &failure.documented_code);
    }
    if let Some(related) = &failure.related_command {
        if let Some(index) = related.index {
            out.number("related_command_index", index);
        }
        if !related.name.is_empty() {
            out.text("related_command_name", &related.name);
        }
        if let Some(name) = related.ty.and_then(entry::type_name) {
            out.text("related_command_type", name);
        }
    }
}

/// The name of a command's type code.
pub(crate) fn command_type(code: u32) -> Option<&'static str> {
    entry::type_name(code)
}
