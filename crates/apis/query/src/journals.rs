//! Lets a join of a few invocations with their journals read only those journals. Start at [`narrow`].
//!
//! The IDs of the invocations are read before the query runs. Both tables then get them as a condition, so an invocation
//! that begins to match in between does not appear without its journal.

use std::sync::Arc;

use abide_state_machine::keys::Table;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::datasource::source_as_provider;
use datafusion::execution::{SessionState, TaskContext};
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan, col, lit};
use datafusion::physical_plan::execute_stream;
use futures::TryStreamExt as _;

use crate::filters::values_of;
use crate::provider::PartitionTable;

/// The most invocations whose journals a join looks up. With more, it scans all journals.
const IDS_MAX: usize = 1000;
/// The column with the ID of an invocation.
const ID: &str = "id";

/// The same plan, whose joins read only the journals and events of the invocations that match.
pub(crate) async fn narrow(
    optimized: LogicalPlan,
    state: &SessionState,
    context: &Arc<TaskContext>,
) -> Result<LogicalPlan> {
    let mut scans = Vec::new();
    optimized.apply_with_subqueries(|plan| {
        if let Some(scan) = joined_invocations(plan)
            && !scans.contains(scan)
        {
            scans.push(scan.clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    let mut plan = optimized;
    for scan in scans {
        if let Some(ids) = few_ids(&scan, state, context).await? {
            plan = narrow_joins(plan, &scan, &col(ID).in_list(ids, false))?;
        }
    }
    Ok(plan)
}

/// The scan of invocations, if `plan` joins it with journals and drops the entries of all other invocations. `None` if
/// the scan has no condition, or if it names its IDs, which the optimizer has then passed to the journals.
fn joined_invocations(plan: &LogicalPlan) -> Option<&TableScan> {
    let LogicalPlan::Join(join) = plan else {
        return None;
    };
    let (may_narrow_left, may_narrow_right) = join.join_type.on_lr_is_preserved();
    let invocations = join.on.iter().find_map(|(left, right)| {
        match (scan_of_ids(&join.left, left)?, scan_of_ids(&join.right, right)?) {
            ((Table::Invocation, scan), (Table::Journal | Table::Event, _)) if may_narrow_right => Some(scan),
            ((Table::Journal | Table::Event, _), (Table::Invocation, scan)) if may_narrow_left => Some(scan),
            _ => None,
        }
    });
    invocations.filter(|scan| !scan.filters.is_empty() && values_of(&scan.filters, ID).is_none())
}

/// `None` unless `plan` returns one row for each row of a stored table, and `expr` is the ID of its invocation.
fn scan_of_ids<'a>(plan: &'a LogicalPlan, expr: &Expr) -> Option<(Table, &'a TableScan)> {
    let column = expr.try_as_col()?;
    let index = plan.schema().maybe_index_of_column(column)?;
    match plan {
        LogicalPlan::Projection(projection) => {
            scan_of_ids(&projection.input, &projection.expr[index].clone().unalias())
        }
        LogicalPlan::SubqueryAlias(alias) => {
            scan_of_ids(&alias.input, &Expr::Column(alias.input.schema().qualified_field(index).into()))
        }
        LogicalPlan::TableScan(scan) if scan.fetch.is_none() && column.name == ID => {
            let provider: Arc<dyn TableProvider> = source_as_provider(&scan.source).ok()?;
            let table = provider.downcast_ref::<PartitionTable>()?.stored_by_id(ID)?;
            Some((table, scan))
        }
        _ => None,
    }
}

/// The IDs of the invocations that a scan returns. `None` if there are more than [`IDS_MAX`].
async fn few_ids(scan: &TableScan, state: &SessionState, context: &Arc<TaskContext>) -> Result<Option<Vec<Expr>>> {
    let table = source_as_provider(&scan.source)?;
    let projection = [table.schema().index_of(ID)?];
    let filters = unnormalize_cols(scan.filters.iter().cloned());
    let plan = table.scan(state, Some(&projection), &filters, Some(IDS_MAX + 1)).await?;
    let mut batches = execute_stream(plan, context.clone())?;
    let mut ids = Vec::new();
    while let Some(batch) = batches.try_next().await? {
        if ids.len() + batch.num_rows() > IDS_MAX {
            return Ok(None);
        }
        for row in 0..batch.num_rows() {
            ids.push(lit(ScalarValue::try_from_array(batch.column(0), row)?));
        }
    }
    Ok(Some(ids))
}

/// Adds `condition` to both tables of each join of these `invocations` with journals.
fn narrow_joins(plan: LogicalPlan, invocations: &TableScan, condition: &Expr) -> Result<LogicalPlan> {
    let narrow_scan = |plan| match plan {
        LogicalPlan::TableScan(mut scan) => {
            scan.filters.push(condition.clone());
            Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
        }
        other => Ok(Transformed::no(other)),
    };
    let narrowed = plan.transform_down_with_subqueries(|plan| {
        if joined_invocations(&plan) == Some(invocations) {
            plan.transform_down(narrow_scan)
        } else {
            Ok(Transformed::no(plan))
        }
    });
    narrowed.data()
}
