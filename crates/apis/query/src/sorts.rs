//! Finds each `ORDER BY … LIMIT …` in a plan, and passes it to the table below. Start at [`tell_tables`].

use std::sync::Arc;

use datafusion::arrow::compute::SortOptions;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TransformedResult as _, TreeNode as _};
use datafusion::common::{DFSchema, Result};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::{Expr, LogicalPlan, Sort};

use crate::first::First;
use crate::provider::PartitionTable;

/// The largest limit that is passed to a table. Its scan keeps as many keys in memory.
const ROWS_MAX: usize = 20_000;

/// Tells each table whose rows go straight into a sort with a limit about that sort.
pub(crate) fn tell_tables(optimized: LogicalPlan) -> Result<LogicalPlan> {
    let told = optimized.transform_down_with_subqueries(|plan| {
        let LogicalPlan::Sort(sort) = &plan else {
            return Ok(Transformed::no(plan));
        };
        let Some(input) = First::of(sort).map(|first| tell_table(&sort.input, first)).transpose()?.flatten() else {
            return Ok(Transformed::no(plan));
        };
        Ok(Transformed::yes(LogicalPlan::Sort(Sort { input: Arc::new(input), ..sort.clone() })))
    });
    told.data()
}

impl First {
    fn of(sort: &Sort) -> Option<Self> {
        let (order, further) = sort.expr.split_first()?;
        Some(Self {
            key: order.expr.clone().unalias(),
            options: SortOptions { descending: !order.asc, nulls_first: order.nulls_first },
            has_further_keys: !further.is_empty(),
            rows: sort.fetch.filter(|rows| (1..=ROWS_MAX).contains(rows))?,
        })
    }

    /// Replaces each column of `schema` in the key by what `definition` returns for its position.
    fn below(self, schema: &DFSchema, definition: impl Fn(usize) -> Expr) -> Result<Self> {
        let key = self.key.transform_up(|expr| match &expr {
            Expr::Column(column) => Ok(Transformed::yes(definition(schema.index_of_column(column)?))),
            _ => Ok(Transformed::no(expr)),
        });
        Ok(Self { key: key.data()?, ..self })
    }
}

/// `None` unless `plan` returns one row for each row of a table of partitions.
fn tell_table(plan: &LogicalPlan, first: First) -> Result<Option<LogicalPlan>> {
    let (input, first) = match plan {
        LogicalPlan::Projection(projection) => {
            (&projection.input, first.below(&projection.schema, |index| projection.expr[index].clone().unalias())?)
        }
        LogicalPlan::SubqueryAlias(alias) => {
            let column = |index| Expr::Column(alias.input.schema().qualified_field(index).into());
            (&alias.input, first.below(&alias.schema, column)?)
        }
        LogicalPlan::TableScan(scan) if scan.fetch.is_none() && depends_only_on_row(&first.key)? => {
            let provider: Arc<dyn TableProvider> = source_as_provider(&scan.source)?;
            return Ok(provider.downcast_ref::<PartitionTable>().map(|table| {
                let table = table.limited_to(First { key: unnormalize_col(first.key), ..first });
                let mut scan = scan.clone();
                scan.source = provider_as_source(Arc::new(table));
                LogicalPlan::TableScan(scan)
            }));
        }
        _ => return Ok(None),
    };
    let Some(input) = tell_table(input, first)? else {
        return Ok(None);
    };
    plan.clone().map_children(|_| Ok(Transformed::yes(input.clone()))).data().map(Some)
}

fn depends_only_on_row(key: &Expr) -> Result<bool> {
    let is_subquery = |expr: &Expr| matches!(expr, Expr::ScalarSubquery(_) | Expr::InSubquery(_) | Expr::Exists(_));
    Ok(!key.is_volatile() && !key.exists(|expr| Ok(is_subquery(expr)))?)
}
