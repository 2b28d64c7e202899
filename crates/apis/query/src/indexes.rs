//! Lets queries of invocations use the indexes of the partitions instead of reading all rows.
//!
//! An index only narrows what is read. Whenever it may lack a row, the query reads all. Start at [`narrow_to_keys`] and
//! [`narrow_to_ends`].

use std::ops::Range;
use std::sync::Arc;

use abide_partition_client::PartitionClient;
use abide_partition_client::summary::SummaryFilter;
use abide_state_machine::keys::{self, Table};
use abide_types::InvocationId;
use bytes::Bytes;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DataFusionError, Result};
use datafusion::logical_expr::{Expr, FetchType, Filter, LogicalPlan, SkipType, lit};

use crate::lookup::{ScanPlan, texts_of};

/// The tables that have a row for each invocation.
const TABLES: [&str; 2] = ["sys_invocation", "sys_invocation_status"];
/// The largest limit for which the ends of the list are used. Leaders remember few of the oldest invocations.
const ROWS_MAX: usize = 500;
/// Further invocations that are listed, because several can have the same time.
const TIES_MAX: usize = 100;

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

/// Limits a query for the newest or oldest of all invocations to those that the leaders remember.
pub(crate) async fn narrow_to_ends(plan: LogicalPlan, partitions: &PartitionClient) -> Result<LogicalPlan> {
    let Some((rows, oldest_first)) = wanted_end(&plan) else {
        return Ok(plan);
    };
    let Some(ids) = end_of_list(partitions, rows, oldest_first).await else {
        return Ok(plan);
    };
    let ids: Vec<Expr> = ids.iter().map(|id| lit(id.to_string())).collect();
    let narrowed = plan.transform_up(|node| {
        let LogicalPlan::TableScan(scan) = &node else {
            return Ok(Transformed::no(node));
        };
        let id = Expr::Column(Column::new(Some(scan.table_name.clone()), "id"));
        let filter = Filter::try_new(id.in_list(ids.clone(), false), Arc::new(node))?;
        Ok(Transformed::yes(LogicalPlan::Filter(filter)))
    })?;
    Ok(narrowed.data)
}

/// The number of rows and whether they are the oldest, if the query is `SELECT … ORDER BY created_at … LIMIT …`.
fn wanted_end(plan: &LogicalPlan) -> Option<(usize, bool)> {
    let LogicalPlan::Limit(limit) = plan else {
        return None;
    };
    let (SkipType::Literal(skip), FetchType::Literal(Some(fetch))) =
        (limit.get_skip_type().ok()?, limit.get_fetch_type().ok()?)
    else {
        return None;
    };
    let LogicalPlan::Sort(sort) = below_projections(&limit.input) else {
        return None;
    };
    let LogicalPlan::TableScan(scan) = below_projections(&sort.input) else {
        return None;
    };
    // An alias has no table.
    let first = sort.expr.first()?;
    let time = Column::new(Some(scan.table_name.clone()), "created_at");
    let rows = skip.saturating_add(fetch);
    let is_end =
        TABLES.contains(&scan.table_name.table()) && first.expr == Expr::Column(time) && (1..=ROWS_MAX).contains(&rows);
    is_end.then_some((rows, first.asc))
}

fn below_projections(mut plan: &LogicalPlan) -> &LogicalPlan {
    while let LogicalPlan::Projection(projection) = plan {
        plan = &projection.input;
    }
    plan
}

/// Invocations that include the first `rows` and all that have the same time as one of them.
async fn end_of_list(partitions: &PartitionClient, rows: usize, oldest_first: bool) -> Option<Vec<InvocationId>> {
    let filter = SummaryFilter { limit: rows + TIES_MAX, oldest_first, ..SummaryFilter::default() };
    let summary = partitions.summary(filter).await.ok()?;
    let time = summary.latest.get(rows - 1)?.created_at;
    let end = rows + summary.latest[rows..].iter().position(|info| info.created_at != time)?;
    let ids = summary.latest[..end].iter().map(|info| info.id);
    summary.complete.then(|| ids.collect())
}
