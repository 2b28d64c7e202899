//! Lets the scan below `ORDER BY … LIMIT …` drop the rows that cannot be among the first ones.
//!
//! [`tell_tables`] passes the order to the table. Its scan computes only the first key of the order for each row, and
//! applies a [`Threshold`] before it makes the other cells. The engine still sorts the rows that remain.

use std::collections::BinaryHeap;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::row::{OwnedRow, Row, RowConverter, SortField};
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TransformedResult as _, TreeNode as _};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::{Expr, LogicalPlan, Sort};

use crate::column::Column;
use crate::provider::PartitionTable;
use crate::row_expr::RowExpr;

/// The largest limit that is passed to a table. Its scan keeps as many keys in memory.
const ROWS_MAX: usize = 20_000;

/// The first rows of an order.
#[derive(Debug, Clone)]
pub(crate) struct First {
    /// The first key of the order, in terms of the table's columns.
    pub(crate) key: Expr,
    pub(crate) options: SortOptions,
    /// Whether further keys decide between rows with the same first key.
    pub(crate) has_further_keys: bool,
    pub(crate) rows: usize,
}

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
            key: order.expr.clone(),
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

/// Decides which rows can still be among the first ones.
pub(crate) struct Threshold {
    first: First,
    key: RowExpr,
    /// Encodes keys so that the lesser one comes first.
    converter: RowConverter,
}

/// The least keys of the rows that a scan has returned, as many as the limit.
#[derive(Default)]
pub(crate) struct Best(BinaryHeap<OwnedRow>);

impl Threshold {
    /// `None` if the keys have no fixed size. The memory limit of queries would not cover them.
    pub(crate) fn plan(first: &First, table: &SchemaRef, state: &dyn Session) -> Result<Option<Self>> {
        let key = RowExpr::plan(first.key.clone(), table, state)?;
        let data_type = key.data_type()?;
        if !data_type.is_primitive() {
            return Ok(None);
        }
        let converter = RowConverter::new(vec![SortField::new_with_options(data_type, first.options)])?;
        Ok(Some(Self { first: first.clone(), key, converter }))
    }

    pub(crate) fn first(&self) -> &First {
        &self.first
    }

    /// Drops the rows that enough others precede, and adds the keys of the remaining ones to `best`.
    pub(crate) fn retain<R>(&self, columns: &[Column<R>], rows: &mut Vec<R>, best: &mut Best) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let keys = self.key.evaluate(&self.key.input(columns, rows)?)?;
        let keys = self.converter.convert_columns(&[keys])?;
        let mut keys = keys.iter();
        rows.retain(|_| {
            let Some(key) = keys.next().filter(|key| self.admits(*key, best)) else {
                return false;
            };
            best.0.push(key.owned());
            if best.0.len() > self.first.rows {
                best.0.pop();
            }
            true
        });
        Ok(())
    }

    /// Whether a row could be among the first ones if its key is this time or duration in milliseconds.
    pub(crate) fn admits_millis(&self, millis: u64, best: &Best) -> Result<bool> {
        let millis = ScalarValue::Int64(Some(i64::try_from(millis).unwrap_or(i64::MAX)));
        let key: ArrayRef = millis.cast_to(&self.key.data_type()?)?.to_array()?;
        Ok(self.admits(self.converter.convert_columns(&[key])?.row(0), best))
    }

    fn admits(&self, key: Row<'_>, best: &Best) -> bool {
        let last = best.0.peek().filter(|_| best.0.len() == self.first.rows);
        last.is_none_or(|last| key < last.row() || self.first.has_further_keys && key == last.row())
    }
}
