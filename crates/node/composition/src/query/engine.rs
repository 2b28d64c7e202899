//! Runs SQL queries for the admin API and for `abidectl sql`.

use abide_access::Visible;
use abide_admin_ports::{Sql, SqlError, SqlFormat, SqlRows};
use abide_query::{Format, QueryEngine, QueryError};
use async_trait::async_trait;
use futures::TryStreamExt as _;

/// The query engine behind the interface of the admin API.
pub(crate) struct SqlService(pub(crate) QueryEngine);

#[async_trait]
impl Sql for SqlService {
    async fn query(&self, text: String, format: SqlFormat, visible: Visible) -> Result<SqlRows, SqlError> {
        let format = match format {
            SqlFormat::Json => Format::Json,
            SqlFormat::AllColumns => Format::AllColumns,
            SqlFormat::Arrow => Format::Arrow,
        };
        let answer = self.0.query(text, format, visible).await.map_err(to_sql_error)?;
        Ok(Box::pin(answer.map_err(to_sql_error)))
    }
}

fn to_sql_error(error: QueryError) -> SqlError {
    let message = error.to_string();
    match error {
        QueryError::Denied(denied) => SqlError::Denied(denied),
        QueryError::Refused(_) | QueryError::ReadOnly => SqlError::Refused(message),
        QueryError::Failed(_) | QueryError::TimedOut(_) => SqlError::Failed(message),
        QueryError::Overloaded(_) => SqlError::Overloaded(message),
        QueryError::Unavailable(_) => SqlError::Unavailable(message),
    }
}
