//! The size of a plan, with a copy of a computed column for each of its uses. The optimizer makes these copies when it
//! moves a filter, or an order with a limit, to a table.

use std::collections::HashMap;

use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, LogicalPlan};

use super::{TERMS_MAX, check};
use crate::error::QueryError;

/// The optimizer rewrites these to a `CASE`, which has each argument twice.
const REPEATING: [&str; 2] = ["coalesce", "nvl"];

/// The terms of the computed columns, by name. Of several with one name, the largest counts.
type Columns = HashMap<String, u64>;

pub(crate) fn check_plan(plan: &LogicalPlan) -> Result<(), QueryError> {
    let mut terms = 0;
    count(plan, false, &mut terms);
    check("terms", terms, TERMS_MAX)
}

/// Adds the terms of a plan to `total`, and returns the columns of its result.
fn count(plan: &LogicalPlan, is_below_limit: bool, total: &mut u64) -> Columns {
    let is_limited = is_below_limit || matches!(plan, LogicalPlan::Limit(_));
    let mut columns = Columns::new();
    for input in plan.inputs() {
        let mut of_input = count(input, is_limited, total);
        if let LogicalPlan::Union(_) = plan {
            let terms = input.schema().fields().iter().map(|field| of_input.get(field.name()).copied().unwrap_or(1));
            of_input = named(plan, terms);
        }
        of_input.into_iter().for_each(|(name, terms)| add(&mut columns, name, terms));
    }
    // Neither closure fails.
    let _ = plan.apply_subqueries(|subquery| {
        count(subquery, is_limited, total);
        Ok(TreeNodeRecursion::Continue)
    });
    let is_moved = match plan {
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => true,
        LogicalPlan::Sort(_) => is_limited,
        _ => false,
    };
    let copied = if is_moved { &columns } else { &Columns::new() };
    let _ = plan.apply_expressions(|expr| {
        *total = total.saturating_add(terms(expr, copied));
        Ok(TreeNodeRecursion::Continue)
    });
    let computed = match plan {
        LogicalPlan::Projection(projection) => &projection.expr,
        LogicalPlan::Aggregate(aggregate) => &aggregate.group_expr,
        _ => return columns,
    };
    named(plan, computed.iter().map(|expr| terms(expr, &columns)))
}

/// Assigns terms to the columns of a plan's result, in order.
fn named(plan: &LogicalPlan, terms: impl Iterator<Item = u64>) -> Columns {
    let mut columns = Columns::new();
    for (field, terms) in plan.schema().fields().iter().zip(terms).filter(|(_, terms)| *terms > 1) {
        add(&mut columns, field.name().clone(), terms);
    }
    columns
}

fn add(columns: &mut Columns, name: String, terms: u64) {
    let known = columns.entry(name).or_default();
    *known = terms.max(*known);
}

fn terms(expr: &Expr, columns: &Columns) -> u64 {
    let mut sum = 0_u64;
    // The closure does not fail.
    let _ = expr.apply_children(|child| {
        sum = sum.saturating_add(terms(child, columns));
        Ok(TreeNodeRecursion::Continue)
    });
    match expr {
        Expr::Column(column) => columns.get(&column.name).copied().unwrap_or(1),
        Expr::Alias(_) => sum,
        // It becomes two comparisons.
        Expr::Between(_) => sum.saturating_mul(2),
        Expr::ScalarFunction(function) if REPEATING.contains(&function.name()) => sum.saturating_mul(2),
        _ => sum.saturating_add(1),
    }
}
