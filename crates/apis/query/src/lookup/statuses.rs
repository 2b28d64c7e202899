//! Derives from the filters of a query which states its invocations can have. Start at [`matching`].

use abide_state_machine::STATUSES;
use abide_state_machine::proto::Status::{self, Completed, Invoked, Paused};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

use crate::filters::{is_column, text, texts_of, values, values_of};

/// Columns that are null unless their invocation has one of these states.
const COLUMNS_OF_STATUSES: [(&str, &[Status]); 11] = [
    ("completion_result", &[Completed]),
    ("completion_failure", &[Completed]),
    ("retry_count", &[Invoked]),
    ("last_start_at", &[Invoked]),
    ("next_retry_at", &[Invoked]),
    ("last_attempt_deployment_id", &[Invoked]),
    ("last_attempt_server", &[Invoked]),
    ("waits_for_rule", &[Invoked]),
    ("blocked_by", &[Invoked]),
    ("last_failure", &[Invoked, Paused]),
    ("last_failure_error_code", &[Invoked, Paused]),
];

/// The `possible` stored states that match the filters, or `None` if every state matches. `statuses_of` returns the
/// stored states for a value of the column `status`.
pub(super) fn matching(
    filters: &[Expr],
    possible: &[Status],
    statuses_of: fn(&str) -> &'static [Status],
) -> Option<Vec<Status>> {
    let mut left = possible.to_vec();
    if let Some(values) = values_of(filters, "status") {
        let named = Vec::from_iter(values.iter().filter_map(text).flat_map(|name| statuses_of(&name)));
        left.retain(|status| named.contains(&status));
    }
    for (column, statuses) in COLUMNS_OF_STATUSES {
        if has_value(filters, column) {
            left.retain(|status| statuses.contains(status));
        }
    }
    for filter in filters {
        // `Invoked` has several values of `status`, so excluding one of them does not exclude it.
        if let Expr::BinaryExpr(BinaryExpr { left: column, op: Operator::NotEq, right }) = filter
            && is_column(column, "status")
            && let Expr::Literal(value, _) = &**right
            && let Some(name) = text(value)
        {
            let excluded = statuses_of(&name);
            left.retain(|one| *one == Invoked || !excluded.contains(one));
        }
    }
    (left.len() < STATUSES.len()).then_some(left)
}

pub(super) fn has_only_failures(filters: &[Expr]) -> bool {
    has_value(filters, "completion_failure")
        || texts_of(filters, "completion_result").is_some_and(|results| !results.contains("success"))
}

/// Whether no row matches in which this column is null.
fn has_value(filters: &[Expr], name: &str) -> bool {
    let needs_value = |filter: &Expr| match filter {
        Expr::IsNotNull(of) => is_column(of, name),
        Expr::Like(like) => is_column(&like.expr, name),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if op.returns_null_on_null() => {
            is_column(left, name) || is_column(right, name)
        }
        _ => values(filter, name).is_some(),
    };
    filters.iter().any(needs_value)
}
