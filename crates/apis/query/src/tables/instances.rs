//! The table `sys_instances`.

use std::sync::Arc;

use abide_partition_client::scan::{ScanPage, ScanRow};
use abide_schema::Schema;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::Instance;
use abide_types::{PartitionKey, Timestamp};
use prost::Message as _;

use crate::column::{Column, Ty};
use crate::guard::Guard;
use crate::lookup::{KeyShape, Lookup, Subset};
use crate::provider::{PartitionTable, Tables, malformed};
use crate::reader::Definition;
use crate::source::Sources;

struct Row {
    service: String,
    instance: Instance,
    last_heartbeat_at: Option<Timestamp>,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let definition = Definition {
        lookup: Lookup {
            table: Table::Instance,
            shape: KeyShape::Object,
            service: None,
            status: None,
            subset: Subset::All,
        },
        columns: columns(),
        read,
        guard: Guard::Row(|row, visible| visible.covers_service(&row.service)),
        is_view: false,
        ranked_id: None,
    };
    let table = PartitionTable::new(definition, sources.clone());
    tables.insert("sys_instances", Arc::new(table));
}

fn read(page: ScanPage, _: &Arc<Schema>) -> Result<Vec<Row>, String> {
    let row = |row: ScanRow| {
        let (service, _) = keys::parse_instance(&row.key).ok_or_else(|| malformed("instance"))?;
        let service = service.to_owned();
        let instance = Instance::decode(row.value);
        let instance = instance.map_err(|error| malformed(&format!("instance ({error})")))?;
        Ok(Row { service, instance, last_heartbeat_at: row.last_heartbeat_at })
    };
    page.rows.into_iter().map(row).collect()
}

fn columns() -> Vec<Column<Row>> {
    vec![
        Column::new("partition_key", Ty::U64, |row| PartitionKey::of_key(&row.service).0.into()),
        Column::new("service_id", Ty::Text, |row| (&row.service).into()),
        Column::new("id", Ty::Text, |row| (&row.instance.id).into()),
        Column::new("ip", Ty::Text, |row| (&row.instance.ip).into()),
        Column::new("port", Ty::U32, |row| row.instance.port.into()),
        Column::new("region", Ty::Text, |row| given(&row.instance.region).into()),
        Column::new("zone", Ty::Text, |row| given(&row.instance.zone).into()),
        Column::new("metadata", Ty::Texts, |row| {
            let metadata = row.instance.metadata.iter();
            let metadata = metadata.map(|pair| format!("{}={}", pair.key, pair.value));
            metadata.collect::<Vec<_>>().into()
        }),
        Column::new("registered_at", Ty::Time, |row| row.instance.registered_at.into()),
        Column::live("last_heartbeat_at", Ty::Time, |row| row.last_heartbeat_at.into()),
    ]
}

fn given(text: &String) -> Option<&String> {
    Some(text).filter(|text| !text.is_empty())
}
