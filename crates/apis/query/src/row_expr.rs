//! Evaluates an expression on the rows of a table, with only the cells that it uses. Start at [`RowExpr::plan`].

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::catalog::Session;
use datafusion::common::cast::as_boolean_array;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::PhysicalExpr;

use crate::column::{Column, batch};

/// An expression about one row.
pub(crate) struct RowExpr {
    /// The positions of its columns in the table.
    columns: Vec<usize>,
    schema: SchemaRef,
    expr: Arc<dyn PhysicalExpr>,
}

impl RowExpr {
    /// Plans an expression whose columns are those of `table`, without its name.
    pub(crate) fn plan(expr: Expr, table: &SchemaRef, state: &dyn Session) -> Result<Self> {
        let columns = expr.column_refs().into_iter().map(|column| table.index_of(&column.name));
        let columns = Vec::from_iter(columns.collect::<Result<BTreeSet<_>, _>>()?);
        let schema = Arc::new(table.project(&columns)?);
        let expr = state.create_physical_expr(expr, &DFSchema::try_from(schema.clone())?)?;
        Ok(Self { columns, schema, expr })
    }

    pub(crate) fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// The schema of its [input](Self::input).
    pub(crate) fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    pub(crate) fn data_type(&self) -> Result<DataType> {
        self.expr.data_type(&self.schema)
    }

    /// The cells that it uses.
    pub(crate) fn input<R>(&self, columns: &[Column<R>], rows: &[R]) -> Result<RecordBatch> {
        batch(&self.schema, columns, &self.columns, rows)
    }

    pub(crate) fn evaluate(&self, input: &RecordBatch) -> Result<ArrayRef> {
        self.expr.evaluate(input)?.into_array(input.num_rows())
    }

    /// Keeps those of the `rows` of `input` for which this condition is true.
    pub(crate) fn retain<R>(&self, input: &RecordBatch, rows: &mut Vec<R>) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let values = cast(&self.evaluate(input)?, &DataType::Boolean)?;
        let mut values = as_boolean_array(&values)?.iter();
        rows.retain(|_| values.next() == Some(Some(true)));
        Ok(())
    }
}
