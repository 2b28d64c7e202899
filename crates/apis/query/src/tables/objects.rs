//! Tables about objects and workflows: `state`, `sys_promise`, `sys_inbox`,
//! `sys_keyed_service_status`, `sys_locks`.

use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_partition_client::scan::ScanPage;
use abide_schema::Schema;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, outcome::Outcome};
use abide_types::{InvocationId, PartitionKey};
use bytes::Bytes;
use prost::Message as _;

use crate::column::{Cell, Column, Ty};
use crate::guard::Guard;
use crate::lookup::{KeyShape, Lookup, Subset};
use crate::provider::{PartitionTable, Tables, malformed};
use crate::reader::Definition;
use crate::source::Sources;
use crate::tables::invocations::failure_text;

/// A row whose key starts with an object.
struct Row<V> {
    /// [`read`] has checked that it can be split.
    stored_key: Bytes,
    value: V,
    /// What the scan has left out of the value.
    omitted_bytes: u64,
}

impl<V> Row<V> {
    fn parts(&self) -> [&[u8]; 3] {
        keys::split_object(&self.stored_key).expect("the key was split before")
    }

    fn key(&self) -> &str {
        let [key, _, _] = self.parts();
        text_in_key(key)
    }

    fn scope_and_service(&self) -> (Option<&str>, &str) {
        let [_, service, _] = self.parts();
        keys::scope_and_service(text_in_key(service))
    }

    fn scope(&self) -> Option<&str> {
        self.scope_and_service().0
    }

    fn service(&self) -> &str {
        self.scope_and_service().1
    }

    /// What follows the object in the key.
    fn rest(&self) -> &[u8] {
        let [_, _, rest] = self.parts();
        rest
    }

    fn partition_key(&self) -> u64 {
        match self.scope() {
            Some(scope) => PartitionKey::of_scope(scope).0,
            None => PartitionKey::of_key(self.key()).0,
        }
    }

    /// The name of a state entry or promise.
    fn name(&self) -> Cell<'_> {
        String::from_utf8_lossy(self.rest()).into()
    }

    /// The position in an inbox: the LSN of the record that enqueued the invocation.
    fn position(&self) -> Option<u64> {
        let (lsn, _) = self.rest().split_first_chunk::<8>()?;
        Some(u64::from_be_bytes(*lsn))
    }
}

/// The text was written from a `String`, and the row has passed its checksum.
fn text_in_key(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

/// State and promises belong to no single handler.
fn is_visible<V>(row: &mut Row<V>, visible: &Visible) -> bool {
    visible.covers(Handler { service: row.service(), handler: None, scope: row.scope() })
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let lookup = |table| Lookup {
        table,
        shape: KeyShape::Object,
        service: Some("service_name"),
        status: None,
        subset: Subset::All,
    };
    let definition = Definition {
        lookup: lookup(Table::State),
        columns: state_columns(),
        read: read_bytes,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    tables.insert("state", Arc::new(PartitionTable::new(definition, sources.clone())));
    let definition = Definition {
        lookup: lookup(Table::Promise),
        columns: promise_columns(),
        read: read_promises,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    tables.insert("sys_promise", Arc::new(PartitionTable::new(definition, sources.clone())));
    let definition = Definition {
        lookup: lookup(Table::Inbox),
        columns: inbox_columns(),
        read: read_waiting,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    tables.insert("sys_inbox", Arc::new(PartitionTable::new(definition, sources.clone())));
    let definition = Definition {
        lookup: lookup(Table::Lock),
        columns: status_columns(),
        read: read_holders,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_keyed_service_status", Arc::new(table));
    let definition = Definition {
        // Service and key are in one column, `lock_name`.
        lookup: Lookup { service: None, ..lookup(Table::Lock) },
        columns: lock_columns(),
        read: read_holders,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_locks", Arc::new(table));
}

fn read<V>(page: ScanPage, value: impl Fn(Bytes) -> Result<V, String>) -> Result<Vec<Row<V>>, String> {
    let row = |row: abide_partition_client::scan::ScanRow| {
        keys::split_object(&row.key).ok_or_else(|| malformed("key of an object"))?;
        Ok(Row { stored_key: row.key, value: value(row.value)?, omitted_bytes: row.omitted_bytes })
    };
    page.rows.into_iter().map(row).collect()
}

fn read_bytes(page: ScanPage, _: &Arc<Schema>) -> Result<Vec<Row<Bytes>>, String> {
    read(page, Ok)
}

fn read_promises(page: ScanPage, _: &Arc<Schema>) -> Result<Vec<Row<state::Promise>>, String> {
    read(page, |value| state::Promise::decode(value).map_err(|error| malformed(&format!("promise ({error})"))))
}

/// Reads ids. What follows an id in a lock is its former position in the inbox.
fn read_holders(page: ScanPage, _: &Arc<Schema>) -> Result<Vec<Row<InvocationId>>, String> {
    read(page, |value| {
        value.get(..InvocationId::LENGTH).and_then(InvocationId::from_bytes).ok_or_else(|| malformed("invocation id"))
    })
}

/// Reads waiting invocations. Inboxes also contain state changes, which are longer than an id.
fn read_waiting(mut page: ScanPage, schema: &Arc<Schema>) -> Result<Vec<Row<InvocationId>>, String> {
    page.rows.retain(|row| row.value.len() == InvocationId::LENGTH);
    read_holders(page, schema)
}

fn partition_key<V>() -> Column<Row<V>> {
    Column::new("partition_key", Ty::U64, |row| row.partition_key().into())
}

fn scope<V>() -> Column<Row<V>> {
    Column::new("scope", Ty::Text, |row: &Row<V>| row.scope().into())
}

fn object<V>() -> [Column<Row<V>>; 2] {
    [
        Column::new("service_name", Ty::Text, |row| row.service().into()),
        Column::new("service_key", Ty::Text, |row| row.key().into()),
    ]
}

fn scoped_object<V>() -> Vec<Column<Row<V>>> {
    let mut columns = vec![partition_key(), scope()];
    columns.extend(object());
    columns.push(Column::new("key", Ty::Text, |row| row.name()));
    columns
}

fn utf8(bytes: &[u8]) -> Cell<'_> {
    std::str::from_utf8(bytes).ok().into()
}

fn state_columns() -> Vec<Column<Row<Bytes>>> {
    let mut columns = scoped_object();
    columns.extend([
        Column::new("key_length", Ty::U64, |row: &Row<Bytes>| (row.rest().len() as u64).into()),
        Column::new("value_utf8", Ty::Text, |row: &Row<Bytes>| utf8(&row.value)).reading_values(),
        Column::new("value", Ty::Bytes, |row: &Row<Bytes>| row.value.as_ref().into()).reading_values(),
        Column::new("value_length", Ty::U64, |row: &Row<Bytes>| (row.value.len() as u64 + row.omitted_bytes).into()),
    ]);
    columns
}

fn outcome(promise: &state::Promise) -> Option<&Outcome> {
    promise.outcome.as_ref()?.outcome.as_ref()
}

fn success(promise: &state::Promise) -> Option<&[u8]> {
    match outcome(promise) {
        Some(Outcome::Success(value)) => Some(value),
        _ => None,
    }
}

fn promise_columns() -> Vec<Column<Row<state::Promise>>> {
    let mut columns = scoped_object();
    columns.extend([
        Column::new("completed", Ty::Bool, |row: &Row<state::Promise>| row.value.outcome.is_some().into()),
        Column::new("completion_success_value", Ty::Bytes, |row: &Row<state::Promise>| success(&row.value).into())
            .reading_values(),
        Column::new("completion_success_value_utf8", Ty::Text, |row: &Row<state::Promise>| {
            success(&row.value).map_or(Cell::Null, utf8)
        })
        .reading_values(),
        Column::new("completion_failure", Ty::Text, |row: &Row<state::Promise>| match outcome(&row.value) {
            Some(Outcome::Failure(failure)) => failure_text(failure).into(),
            _ => Cell::Null,
        })
        .reading_values(),
    ]);
    columns
}

fn inbox_columns() -> Vec<Column<Row<InvocationId>>> {
    let mut columns = vec![partition_key()];
    columns.extend(object());
    columns.extend([
        Column::new("id", Ty::Text, |row: &Row<InvocationId>| row.value.into()),
        Column::new("sequence_number", Ty::U64, |row| row.position().into()),
        Column::null("created_at", Ty::Time),
        scope(),
    ]);
    columns
}

fn status_columns() -> Vec<Column<Row<InvocationId>>> {
    let mut columns = vec![partition_key()];
    columns.extend(object());
    columns.push(Column::new("invocation_id", Ty::Text, |row: &Row<InvocationId>| row.value.into()));
    columns.push(scope());
    columns
}

fn lock_columns() -> Vec<Column<Row<InvocationId>>> {
    vec![
        partition_key(),
        scope(),
        Column::new("lock_name", Ty::Text, |row| format!("{}/{}", row.service(), row.key()).into()),
        // Not stored; `running_at` of the holder is the same.
        Column::null("acquired_at", Ty::Time),
        Column::new("acquired_by", Ty::Text, |row| row.value.into()),
    ]
}
