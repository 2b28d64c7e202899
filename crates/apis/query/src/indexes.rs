//! Lets queries of invocations use the indexes of the partitions instead of reading all rows.
//!
//! An index only narrows what is read. Whenever it may lack a row, the query reads all. Start at [`narrow_to_keys`].

use std::ops::Range;

use abide_partition_client::PartitionClient;
use abide_state_machine::keys::{self, Table};
use abide_types::InvocationId;
use bytes::Bytes;
use datafusion::common::{DataFusionError, Result};
use datafusion::logical_expr::{Expr, col, lit};

use crate::filters::texts_of;
use crate::lookup::ScanPlan;

/// Limits a scan of invocations to those that may have the idempotency keys or the keys of objects in `filters`.
pub(crate) async fn narrow_to_keys(plan: &mut ScanPlan, filters: &[Expr], partitions: &PartitionClient) -> Result<()> {
    let idempotency_keys = texts_of(filters, "idempotency_key");
    let objects = texts_of(filters, "target_service_key");
    if idempotency_keys.is_none() && objects.is_none() {
        return Ok(());
    }
    let names_scopes = texts_of(filters, "scope").is_some();
    let mut lookups = Vec::new();
    for rows in plan.ranges.keys().copied() {
        // The index has the key of an object only if it is in a scope.
        let names = idempotency_keys.as_ref().or(objects.as_ref().filter(|_| rows.scoped || names_scopes));
        lookups.push(async move {
            match names {
                Some(names) => partitions.find_by_keys(rows.partition, names).await,
                None => Ok(None),
            }
        });
    }
    let found = futures::future::try_join_all(lookups).await;
    let found = found.map_err(|error| DataFusionError::External(Box::new(error)))?;
    for (ranges, ids) in plan.ranges.values_mut().zip(found) {
        if let Some(ids) = ids {
            let is_scanned = |row: &Range<Bytes>| ranges.iter().any(|range| range.contains(&row.start));
            *ranges = ids.iter().map(range_of).filter(is_scanned).collect();
        }
    }
    plan.ranges.retain(|_, ranges| !ranges.is_empty());
    Ok(())
}

/// The range of keys that contains only this invocation.
pub(crate) fn range_of(id: &InvocationId) -> Range<Bytes> {
    let row = keys::rows_of(Table::Invocation, id);
    let end = keys::prefix_end(&row);
    row..end
}

/// The conditions on the service and the key that follow from those on `target`.
pub(crate) fn parts_of_targets(filters: &[Expr]) -> Vec<Expr> {
    let Some(targets) = texts_of(filters, "target") else {
        return Vec::new();
    };
    let part = |column: &str, part_of: fn(&str) -> Option<&str>| {
        let parts: Option<Vec<Expr>> = targets.iter().map(|target| part_of(target).map(lit)).collect();
        parts.map(|parts| col(column).in_list(parts, false))
    };
    // Only a key can contain a slash.
    let service = part("target_service_name", |target| Some(target.split_once('/')?.0));
    let key = part("target_service_key", |target| Some(target.split_once('/')?.1.rsplit_once('/')?.0));
    service.into_iter().chain(key).collect()
}
