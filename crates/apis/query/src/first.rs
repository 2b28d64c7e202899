//! Lets the scan below `ORDER BY … LIMIT …` drop the rows that cannot be among the first ones.
//!
//! The scan computes only the first key of the order for each row, and applies a [`Threshold`] before it makes the other
//! cells. The engine still sorts the rows that remain.

use std::collections::BinaryHeap;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::SortOptions;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::row::{OwnedRow, Row, RowConverter, SortField};
use datafusion::catalog::Session;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Expr;

use crate::column::Column;
use crate::row_expr::RowExpr;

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
        let mut candidates = Vec::from_iter(keys.iter().zip(0_usize..).filter(|(key, _)| self.admits(*key, best)));
        // The best keys go first. Otherwise a batch in the opposite order would have all its rows admitted.
        candidates.sort_unstable();
        let mut is_admitted = vec![false; rows.len()];
        for (key, index) in candidates {
            if !self.admits(key, best) {
                break;
            }
            is_admitted[index] = true;
            best.0.push(key.owned());
            if best.0.len() > self.first.rows {
                best.0.pop();
            }
        }
        let mut is_admitted = is_admitted.into_iter();
        rows.retain(|_| is_admitted.next() == Some(true));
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
