//! Errors of queries.

use std::time::Duration;

use abide_access::Denied;
use datafusion::common::DataFusionError;
use datafusion::sql::sqlparser::parser::ParserError;

/// Why a query failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum QueryError {
    /// The query is invalid: a syntax error, an unknown table, or a division by zero.
    #[error("Datafusion error: {0}")]
    Refused(String),
    /// The query would change something.
    #[error("queries are read-only; use the admin API to change invocations, state or deployments")]
    ReadOnly,
    /// The client needs a grant.
    #[error(transparent)]
    Denied(Denied),
    /// A valid query failed.
    #[error("Datafusion error: {0}")]
    Failed(String),
    /// Too many queries are running.
    #[error("the query engine is overloaded: {0} queries are running; retry later")]
    Overloaded(usize),
    /// The query exceeded the timeout.
    #[error("the query timed out after {0:?}; add filters or a limit")]
    TimedOut(Duration),
    /// The node cannot run queries.
    #[error("the query engine is not available: {0}")]
    Unavailable(String),
}

impl From<DataFusionError> for QueryError {
    fn from(error: DataFusionError) -> Self {
        let message = error.strip_backtrace();
        if let DataFusionError::External(cause) = error.find_root()
            && let Some(denied) = cause.downcast_ref::<Denied>()
        {
            return Self::Denied(denied.clone());
        }
        match error.find_root() {
            DataFusionError::SQL(cause, _) if **cause == ParserError::RecursionLimitExceeded => {
                Self::Refused("the query is nested too deeply".to_owned())
            }
            // Without the name of the planner's rule.
            root @ DataFusionError::Plan(_) => Self::Refused(root.strip_backtrace()),
            DataFusionError::SQL(..)
            | DataFusionError::SchemaError(..)
            | DataFusionError::NotImplemented(_)
            | DataFusionError::Configuration(_)
            // Invalid values, which only the execution finds.
            | DataFusionError::Execution(_)
            | DataFusionError::ArrowError(..) => Self::Refused(message),
            _ => Self::Failed(message),
        }
    }
}
