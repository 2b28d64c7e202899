//! Queries that fail after their first rows.

use abide_access::Visible;
use futures::stream;

use super::*;
use abide_admin_ports::{SqlError, SqlFormat, SqlRows};

/// Returns one row, then an error.
struct FailingSql;

#[async_trait]
impl Sql for FailingSql {
    async fn query(&self, _: String, _: SqlFormat, _: Visible) -> Result<SqlRows, SqlError> {
        let pieces =
            [Ok(Bytes::from_static(b"{\"rows\":[{\"a\":1}")), Err(SqlError::Failed("\"b\" is gone".to_owned()))];
        Ok(Box::pin(stream::iter(pieces)))
    }
}

async fn body(accept: &str) -> Option<String> {
    let api = with_ports(Ports { sql: Some(Arc::new(FailingSql)), ..Ports::default() });
    let request = http::Request::post("/query")
        .header("accept", accept)
        .header("content-type", "application/json")
        .body(Body::from(json!({"query": "select a"}).to_string()));
    let response = api.router.oneshot(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let body = response.into_body().collect().await.ok()?.to_bytes();
    Some(String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn json_ends_with_the_error() {
    let body: Value = serde_json::from_str(&body("application/json").await.unwrap()).unwrap();
    let expected = json!({"rows": [{"a": 1}], "error": "\"b\" is gone"});
    assert_eq!(body, expected);
}

#[tokio::test]
async fn an_arrow_stream_breaks_off() {
    assert_eq!(body("application/vnd.apache.arrow.stream").await, None);
}
