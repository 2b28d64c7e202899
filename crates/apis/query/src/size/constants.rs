//! The size of the constants that a plan copies for each row. The optimizer can have computed them from short ones.

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{Expr, LogicalPlan};

use crate::error::QueryError;

/// For one `SELECT`. A batch has a thousand rows.
const CONSTANT_BYTES_MAX: usize = 64 << 10;

fn constant_bytes(column: &Expr) -> usize {
    match column {
        Expr::Alias(alias) => constant_bytes(&alias.expr),
        Expr::Literal(value, _) => value.size() - size_of_val(value),
        _ => 0,
    }
}

pub(crate) fn check_constants(optimized: &LogicalPlan) -> Result<(), QueryError> {
    let mut most = 0;
    optimized.apply_with_subqueries(|plan| {
        let columns = match plan {
            LogicalPlan::Projection(projection) => &projection.expr[..],
            LogicalPlan::Aggregate(aggregate) => &aggregate.group_expr,
            _ => &[],
        };
        most = most.max(columns.iter().map(constant_bytes).sum());
        Ok(TreeNodeRecursion::Continue)
    })?;
    if most <= CONSTANT_BYTES_MAX {
        return Ok(());
    }
    Err(QueryError::Refused(format!(
        "the constant columns are too large: {most} bytes, the limit is {CONSTANT_BYTES_MAX}"
    )))
}
