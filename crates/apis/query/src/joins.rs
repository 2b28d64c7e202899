//! Lets a join end with its query.
//!
//! A query ends where its task waits, usually for the next batch of a table. A join can work for minutes on batches
//! that it has already. Its condition therefore checks whether the query has ended, and its output lets the task pause.
//! So does the output of `unnest`. Start at [`stoppable`].

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder};
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::{ExecutionPlan, PhysicalExpr};
use tokio_util::sync::CancellationToken;

/// The same plan, whose joins stop soon after `ended` is cancelled.
pub(crate) fn stoppable(plan: Arc<dyn ExecutionPlan>, ended: &CancellationToken) -> Result<Arc<dyn ExecutionPlan>> {
    let checked = |filter: Option<&JoinFilter>| {
        filter.map(|filter| {
            let condition = Arc::new(UntilEnd { condition: filter.expression().clone(), ended: ended.clone() });
            let columns = filter.column_indices().to_vec();
            JoinFilter::new(condition, columns, filter.schema().clone())
        })
    };
    let changed = plan.transform_up(|node| {
        let join: Arc<dyn ExecutionPlan> = if let Some(join) = node.downcast_ref::<HashJoinExec>() {
            join.builder().with_filter(checked(join.filter())).build_exec()?
        } else if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>() {
            let builder = NestedLoopJoinExecBuilder::from(join);
            Arc::new(builder.with_filter(checked(join.filter())).build()?)
        } else if node.downcast_ref::<CrossJoinExec>().is_some() || node.downcast_ref::<UnnestExec>().is_some() {
            node
        } else {
            return Ok(Transformed::no(node));
        };
        let pausing: Arc<dyn ExecutionPlan> = Arc::new(CooperativeExec::new(join));
        Ok(Transformed::yes(pausing))
    });
    Ok(changed?.data)
}

/// A condition that fails when its query has ended.
#[derive(Debug)]
struct UntilEnd {
    condition: Arc<dyn PhysicalExpr>,
    ended: CancellationToken,
}

impl PhysicalExpr for UntilEnd {
    fn data_type(&self, schema: &Schema) -> Result<DataType> {
        self.condition.data_type(schema)
    }

    fn nullable(&self, schema: &Schema) -> Result<bool> {
        self.condition.nullable(schema)
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        if self.ended.is_cancelled() {
            return exec_err!("the query has ended");
        }
        self.condition.evaluate(batch)
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        vec![&self.condition]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Arc<dyn PhysicalExpr>>) -> Result<Arc<dyn PhysicalExpr>> {
        let condition = children.swap_remove(0);
        let ended = self.ended.clone();
        Ok(Arc::new(Self { condition, ended }))
    }

    fn fmt_sql(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.condition.fmt_sql(formatter)
    }
}

impl fmt::Display for UntilEnd {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.condition, formatter)
    }
}

impl PartialEq for UntilEnd {
    fn eq(&self, other: &Self) -> bool {
        self.condition.eq(&other.condition)
    }
}

impl Eq for UntilEnd {}

impl Hash for UntilEnd {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.condition.hash(state);
    }
}
