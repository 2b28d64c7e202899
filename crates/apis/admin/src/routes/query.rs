//! SQL queries over HTTP.

use std::convert::Infallible;
use std::sync::Arc;

use abide_admin_types::error::ErrorCode;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderMap, header};
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::{OpenApi, ToSchema};

use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::error::AdminError;
use crate::error_codes::respond;
use crate::openapi::responses::{BadRequest, InvalidJson, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::Json;
use abide_admin_ports::{SqlError, SqlFormat};

#[derive(OpenApi)]
#[openapi(paths(query))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/query", Policy::View(Subject::Each), post(query))
}

#[derive(Deserialize, ToSchema)]
#[schema(as = QueryRequest)]
struct QueryBody {
    /// The SQL statement.
    query: String,
    /// Gives each row in JSON all columns: also the null ones, and those that share a name, as `a.id` and `b.id`.
    #[serde(default)]
    all_columns: bool,
}

/// The rows of a query as JSON.
#[derive(ToSchema)]
#[expect(dead_code, reason = "the query engine streams this document")]
struct QueryResponse {
    #[schema(value_type = Vec<Object>)]
    rows: Vec<Value>,
    /// Why the rows are incomplete. Only set if the query failed after its first rows.
    #[schema(nullable = false)]
    error: Option<String>,
}

/// Run a SQL query
///
/// With `accept: application/json` the response is JSON, otherwise an Arrow stream.
#[utoipa::path(
    post, path = "/query", operation_id = "query", tag = "introspection",
    request_body = QueryBody,
    responses(
        (
            status = 200,
            description = "The rows.",
            content((QueryResponse = "application/json"), ("application/vnd.apache.arrow.stream")),
        ),
        BadRequest, InvalidJson, ServerError,
    ),
)]
async fn query(
    State(context): State<Arc<Context>>,
    Readable(visible): Readable,
    headers: HeaderMap,
    Json(body): Json<QueryBody>,
) -> Result<Response, AdminError> {
    let Some(sql) = &context.sql else {
        return Err(AdminError::Unavailable("/query"));
    };
    let wants_json = headers.get(header::ACCEPT).is_some_and(|accept| accept == "application/json");
    let (format, content_type) = if wants_json {
        (if body.all_columns { SqlFormat::AllColumns } else { SqlFormat::Json }, "application/json")
    } else {
        (SqlFormat::Arrow, "application/vnd.apache.arrow.stream")
    };
    let rows = match sql.query(body.query, format, visible).await {
        Ok(rows) => rows,
        Err(SqlError::Denied(denied)) => return Err(AdminError::Denied(denied)),
        Err(error) => return Ok(failure(&error)),
    };
    // Compression polls a body again after its end, which not every stream allows.
    let body = match format {
        SqlFormat::Json | SqlFormat::AllColumns => Body::from_stream(rows.map(close_after_error).fuse()),
        // This format has no place for an error, so the connection breaks.
        SqlFormat::Arrow => Body::from_stream(rows.fuse()),
    };
    Ok(([(header::CONTENT_TYPE, content_type)], body).into_response())
}

/// Completes the JSON of a query that fails after its first rows: the object gets a last member `error`.
fn close_after_error(piece: Result<Bytes, SqlError>) -> Result<Bytes, Infallible> {
    Ok(piece.unwrap_or_else(|error| {
        tracing::warn!(%error, "a query failed after its first rows");
        let message = Value::from(error.to_string());
        format!("],\"error\":{message}}}").into()
    }))
}

/// The response to a failed query. Unlike other errors of the API, it has no `restate_code`.
fn failure(error: &SqlError) -> Response {
    let code = match error {
        SqlError::Refused(_) => ErrorCode::InvalidQuery,
        SqlError::Denied(_) => ErrorCode::MissingGrant,
        SqlError::Failed(_) => ErrorCode::QueryFailed,
        SqlError::Overloaded(_) => ErrorCode::Overloaded,
        SqlError::Unavailable(_) => ErrorCode::Unavailable,
    };
    respond(&code, Json(json!({ "message": error.to_string(), "code": code })))
}
