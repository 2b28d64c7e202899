//! The table `sys_stream`.

use std::sync::Arc;

use abide_access::{Handler, Visible};
use abide_partition_client::scan::ScanPage;
use abide_schema::Schema;
use abide_state_machine::keys::Table;
use abide_state_machine::proto::{Stream, StreamPath};
use abide_types::{InvocationId, Timestamp};
use prost::Message as _;

use crate::column::{Column, Ty};
use crate::guard::Guard;
use crate::lookup::{KeyShape, Lookup, Subset};
use crate::provider::{PartitionTable, Tables, malformed};
use crate::reader::Definition;
use crate::source::Sources;

/// The end of the year 9999. Later times cannot be shown, and mean "never".
const TIME_MAX: u64 = 253_402_207_200_000;

struct Row {
    path: StreamPath,
    stream: Stream,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let definition = Definition {
        lookup: Lookup {
            table: Table::Stream,
            shape: KeyShape::Id { id: "id", object_key: None, queue: None },
            service: None,
            status: None,
            subset: Subset::All,
        },
        columns: columns(),
        read,
        guard: Guard::Row(is_visible),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_stream", Arc::new(table));
}

fn is_visible(row: &mut Row, visible: &Visible) -> bool {
    visible.covers(Handler { service: &row.path.service, handler: None, scope: row.path.scope.as_deref() })
}

/// Leaves out the streams that have expired and are not deleted yet.
fn read(page: ScanPage, _: &Arc<Schema>) -> Result<Vec<Row>, String> {
    let time = Timestamp::from_system(abide_clock::times().expiry);
    let mut rows = Vec::new();
    for row in page.rows {
        let mut stream = Stream::decode(row.value).map_err(|error| malformed(&format!("stream ({error})")))?;
        if time.0 < stream.expires_at {
            let path = stream.path.take().unwrap_or_default();
            rows.push(Row { path, stream });
        }
    }
    Ok(rows)
}

fn columns() -> Vec<Column<Row>> {
    vec![
        Column::new("partition_key", Ty::U64, |row| row.path.partition_key().0.into()),
        Column::new("scope", Ty::Text, |row| row.path.scope.as_ref().into()),
        Column::new("service_name", Ty::Text, |row| (&row.path.service).into()),
        Column::new("service_key", Ty::Text, |row| (&row.path.key).into()),
        Column::new("name", Ty::Text, |row| (&row.path.name).into()),
        Column::new("path", Ty::Text, |row| row.path.to_string().into()),
        Column::new("content_type", Ty::Text, |row| (&row.stream.content_type).into()),
        Column::new("messages", Ty::U64, |row| row.stream.end.unwrap_or_default().messages.into()),
        Column::new("size", Ty::U64, |row| row.stream.size.into()),
        Column::new("next_offset", Ty::Text, |row| row.stream.end.unwrap_or_default().to_string().into()),
        Column::new("closed", Ty::Bool, |row| row.stream.is_closed.into()),
        Column::new("owner_id", Ty::Text, |row| {
            let owner = row.stream.owner.as_ref();
            owner.and_then(|owner| InvocationId::from_bytes(&owner.invocation)).map(|id| id.to_string()).into()
        }),
        Column::new("producers", Ty::U32, |row| row.stream.producers.into()),
        Column::new("created_at", Ty::Time, |row| row.stream.created_at.into()),
        Column::new("modified_at", Ty::Time, |row| row.stream.modified_at.into()),
        Column::new("expires_at", Ty::Time, |row| Some(row.stream.expires_at).filter(|at| *at <= TIME_MAX).into()),
    ]
}
