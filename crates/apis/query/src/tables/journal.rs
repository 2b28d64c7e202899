//! The tables `sys_journal` and `sys_journal_events`.

use std::collections::HashMap;
use std::sync::Arc;

use abide_partition_client::scan::{ScanPage, ScanRow};
use abide_schema::Schema;
use abide_service_protocol::{MessageType, Notification, NotificationId, NotificationResult, RawEntry};
use abide_state_machine::keys::{self, Table};
use abide_state_machine::{BriefEntry, proto as state};
use abide_types::InvocationId;
use bytes::Buf as _;
use prost::Message as _;

use crate::column::{Cell, Column, Ty};
use crate::guard::Guard;
use crate::json::{self, Callee};
use crate::lookup::{KeyShape, Lookup, Subset};
use crate::provider::{PartitionTable, Tables, malformed};
use crate::reader::Definition;
use crate::source::Sources;

/// The journal format of all supported protocol versions.
const JOURNAL_VERSION: u32 = 2;

struct Entry {
    id: InvocationId,
    index: u32,
    at: u64,
    entry: RawEntry,
    /// What the scan has left out of the entry.
    omitted_bytes: u64,
    callee: Callee,
    #[expect(
        clippy::redundant_allocation,
        reason = "with a pointer for each page, threads do not compete for a count"
    )]
    schema: Arc<Arc<Schema>>,
}

struct Event {
    id: InvocationId,
    event: state::JournalEvent,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let lookup = |table| Lookup {
        table,
        shape: KeyShape::Id { id: "id", object_key: None, queue: None },
        service: None,
        status: None,
        subset: Subset::All,
    };
    let definition = Definition {
        lookup: lookup(Table::Journal),
        columns: sys_journal(),
        read: read_entries,
        guard: Guard::Invocation(|entry| entry.id),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_journal", Arc::new(table));
    let definition = Definition {
        lookup: lookup(Table::Event),
        columns: sys_journal_events(),
        read: read_events,
        guard: Guard::Invocation(|event| event.id),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_journal_events", Arc::new(table));
}

fn key_of(row: &ScanRow) -> Result<(InvocationId, u32), String> {
    keys::parse_journal(&row.key).ok_or_else(|| malformed("key of a journal entry"))
}

/// Reads entries. The entry of a call does not contain the callee's id; it is taken from the
/// notification that follows, if that is on the same page.
fn read_entries(page: ScanPage, schema: &Arc<Schema>) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::with_capacity(page.rows.len());
    let schema = Arc::new(schema.clone());
    let mut callees: HashMap<(InvocationId, u32), String> = HashMap::new();
    for row in page.rows {
        let (id, index) = key_of(&row)?;
        let stored =
            BriefEntry::read(&row.value).map_err(|error| malformed(&format!("entry {index} of {id} ({error})")))?;
        let mut payload = row.value;
        payload.truncate(stored.payload.end);
        payload.advance(stored.payload.start);
        let entry = RawEntry { ty: u16::try_from(stored.ty).unwrap_or(u16::MAX), payload };
        if entry.message_type() == Some(MessageType::CallInvocationIdCompletion)
            && let Ok(Notification {
                id: NotificationId::Completion(completion),
                result: NotificationResult::InvocationId(callee),
                ..
            }) = Notification::decode(&entry)
        {
            callees.insert((id, completion), callee);
        }
        entries.push(Entry {
            id,
            index,
            at: stored.at,
            entry,
            omitted_bytes: row.omitted_bytes,
            callee: Callee::default(),
            schema: schema.clone(),
        });
    }
    if !callees.is_empty() {
        for entry in &mut entries {
            if let Some(completion) = json::callee_completion(&entry.entry) {
                entry.callee.invocation_id = callees.remove(&(entry.id, completion));
            }
        }
    }
    Ok(entries)
}

fn read_events(page: ScanPage, _: &Arc<Schema>) -> Result<Vec<Event>, String> {
    page.rows
        .into_iter()
        .map(|row| {
            let (id, number) = key_of(&row)?;
            let event = state::JournalEvent::decode(row.value)
                .map_err(|error| malformed(&format!("event {number} of {id} ({error})")))?;
            Ok(Event { id, event })
        })
        .collect()
}

fn sys_journal() -> Vec<Column<Entry>> {
    vec![
        Column::new("partition_key", Ty::U64, |row| row.id.partition_key().0.into()),
        Column::new("id", Ty::Text, |row| row.id.into()),
        Column::new("index", Ty::U32, |row| row.index.into()),
        Column::new("entry_type", Ty::Text, |row| json::entry_type(&row.entry)),
        Column::new("name", Ty::Text, |row| {
            if row.entry.is_command() { row.entry.command_name().into() } else { Cell::Null }
        }),
        Column::null("completed", Ty::Bool),
        Column::null("invoked_id", Ty::Text),
        Column::new("invoked_target", Ty::Text, |row| json::invoked_target(&row.entry, &row.schema).into()),
        Column::null("sleep_wakeup_at", Ty::Time),
        Column::null("promise_name", Ty::Text),
        Column::new("raw", Ty::Bytes, |row: &Entry| row.entry.payload.as_ref().into()).reading_values(),
        Column::new("raw_length", Ty::U64, |row: &Entry| (row.entry.payload.len() as u64 + row.omitted_bytes).into()),
        Column::new("version", Ty::U32, |_| JOURNAL_VERSION.into()),
        Column::new("entry_json", Ty::Text, |row: &Entry| json::entry(&row.entry, &row.schema, &row.callee).into())
            .listing_bytes(),
        Column::new("entry_lite_json", Ty::Text, |row| json::lite(&row.entry, &row.schema, &row.callee).into()),
        Column::new("appended_at", Ty::Time, |row| row.at.into()),
        Column::new("value_utf8", Ty::Text, |row: &Entry| value_as_text(&row.entry).into()).reading_values(),
    ]
}

/// The input, the result or the state in an entry. `None` if it has none, or if that is not UTF-8.
fn value_as_text(entry: &RawEntry) -> Option<String> {
    let value = entry.input_payload().or_else(|| entry.output_payload())?;
    String::from_utf8(value.into()).ok()
}

fn sys_journal_events() -> Vec<Column<Event>> {
    vec![
        Column::new("partition_key", Ty::U64, |row| row.id.partition_key().0.into()),
        Column::new("id", Ty::Text, |row| row.id.into()),
        Column::new("after_journal_entry_index", Ty::U32, |row| row.event.after_index.into()),
        Column::new("appended_at", Ty::Time, |row| row.event.at.into()),
        Column::new("event_type", Ty::Text, |row| json::event(&row.event).0.into()),
        Column::new("event_json", Ty::Text, |row| json::event(&row.event).1.into()),
    ]
}
