//! Reads from the filters of a query what they say about one column. Start at [`values_of`].

use std::collections::BTreeSet;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

pub(crate) fn is_null(filters: &[Expr], name: &str) -> bool {
    let is_null = |filter: &Expr| matches!(filter, Expr::IsNull(of) if is_column(of, name));
    filters.iter().any(is_null)
}

/// The size of the largest value in rows that pass all `filters`, such as `raw_length <= 1000`; `None` if they do not
/// limit it.
pub(crate) fn value_bytes_max(filters: &[Expr]) -> Option<u64> {
    let limit = |filter: &Expr| match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Lt | Operator::LtEq | Operator::Eq, right }) => {
            match (&**left, &**right) {
                (Expr::Column(column), Expr::Literal(value, _))
                    if matches!(column.name.as_str(), "raw_length" | "value_length") =>
                {
                    number(value)
                }
                _ => None,
            }
        }
        _ => None,
    };
    filters.iter().filter_map(limit).min()
}

/// The values that `column` can have if all `filters` hold; `None` if they do not limit it.
pub(crate) fn values_of(filters: &[Expr], column: &str) -> Option<Vec<ScalarValue>> {
    filters.iter().filter_map(|filter| values(filter, column)).min_by_key(Vec::len)
}

/// The same for a column of texts.
pub(crate) fn texts_of(filters: &[Expr], column: &str) -> Option<BTreeSet<String>> {
    let values = values_of(filters, column)?;
    Some(values.iter().filter_map(text).collect())
}

pub(crate) fn values(filter: &Expr, column: &str) -> Option<Vec<ScalarValue>> {
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
            Operator::Eq => match (&**left, &**right) {
                (of, Expr::Literal(value, _)) | (Expr::Literal(value, _), of) if is_column(of, column) => {
                    Some(vec![value.clone()])
                }
                _ => None,
            },
            // The optimizer writes short lists as a chain of OR.
            Operator::Or => {
                let mut either = values(left, column)?;
                either.extend(values(right, column)?);
                Some(either)
            }
            Operator::And => match (values(left, column), values(right, column)) {
                (Some(one), Some(other)) if other.len() < one.len() => Some(other),
                (one, other) => one.or(other),
            },
            _ => None,
        },
        Expr::InList(list) if !list.negated && is_column(&list.expr, column) => {
            let literal = |expr: &Expr| match expr {
                Expr::Literal(value, _) => Some(value.clone()),
                _ => None,
            };
            list.list.iter().map(literal).collect()
        }
        _ => None,
    }
}

pub(crate) fn is_column(expr: &Expr, name: &str) -> bool {
    match expr {
        Expr::Column(column) => column.name == name,
        // Comparing text of different Arrow types adds a cast.
        Expr::Cast(cast) => is_column(&cast.expr, name),
        _ => false,
    }
}

pub(crate) fn text(value: &ScalarValue) -> Option<String> {
    match value {
        ScalarValue::Utf8(text) | ScalarValue::LargeUtf8(text) | ScalarValue::Utf8View(text) => text.clone(),
        _ => None,
    }
}

pub(crate) fn number(value: &ScalarValue) -> Option<u64> {
    match value {
        ScalarValue::UInt64(number) => *number,
        ScalarValue::Int64(number) => number.and_then(|number| u64::try_from(number).ok()),
        _ => None,
    }
}
