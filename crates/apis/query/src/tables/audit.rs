//! The table `sys_audit`: changes and refused requests, as each node recorded them.

use std::sync::Arc;

use abide_rpc::proto::cluster::AuditEntry;
use abide_types::Timestamp;

use crate::column::{Column, Ty};
use crate::local::LocalTable;
use crate::provider::Tables;
use crate::source::Sources;
use crate::tables::cluster::{node_name, not_empty, rows};

struct Row {
    node: u32,
    entry: AuditEntry,
}

pub(super) fn add(tables: &mut Tables, sources: &Sources) {
    let entries = rows(|sources| async move {
        let entries = sources.cluster.audit().await?.into_iter();
        Ok(entries.map(|(node, entry)| Row { node, entry }).collect())
    });
    let table = LocalTable::new(columns(), entries, sources.clone());
    tables.insert("sys_audit", Arc::new(table));
}

fn columns() -> Vec<Column<Row>> {
    vec![
        Column::new("at", Ty::Time, |row| Timestamp(row.entry.at_ms).into()),
        Column::new("plain_node_id", Ty::Text, |row| node_name(row.node).into()),
        Column::new("kind", Ty::Text, |row| (&row.entry.kind).into()),
        Column::new("number", Ty::U64, |row| row.entry.number.into()),
        Column::new("sender", Ty::Text, |row| (&row.entry.sender).into()),
        Column::new("client", Ty::Text, |row| not_empty(&row.entry.client).into()),
        Column::new("action", Ty::Text, |row| (&row.entry.action).into()),
        Column::new("result", Ty::Text, |row| (&row.entry.result).into()),
        Column::new("lost", Ty::U64, |row| row.entry.lost.into()),
        Column::new("intact", Ty::Bool, |row| row.entry.intact.into()),
    ]
}
