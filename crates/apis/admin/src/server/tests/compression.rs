//! Clients that accept gzip, as browsers and most HTTP libraries do.

use abide_access::Visible;
use futures::{StreamExt as _, stream};

use super::*;
use abide_admin_ports::{SqlError, SqlFormat, SqlRows};

const PIECES: usize = 3;

/// Returns rows in pieces, through a stream that panics when it is polled after its end.
struct Rows;

#[async_trait]
impl Sql for Rows {
    async fn query(&self, text: String, _: SqlFormat, _: Visible) -> Result<SqlRows, SqlError> {
        let pieces = stream::unfold(0, move |at| {
            let piece = (at < PIECES).then(|| (Bytes::from(text.clone()), at + 1));
            async move { piece }
        });
        Ok(Box::pin(pieces.map(Ok)))
    }
}

fn api() -> Api {
    with_ports(Ports { sql: Some(Arc::new(Rows)), ..Ports::default() })
}

impl Api {
    /// The content encoding and the whole body.
    async fn gzip(&self, method: &str, path: &str, body: String) -> (Option<String>, Bytes) {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("accept-encoding", "gzip")
            .header("content-type", "application/json");
        let request = request.body(Body::from(body)).unwrap();
        let answer = self.router.clone().oneshot(request).await.unwrap();
        let encoding = answer.headers().get("content-encoding");
        let encoding = encoding.map(|encoding| encoding.to_str().unwrap().to_owned());
        let body = answer.into_body().collect().await;
        let body = body.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
        (encoding, body.to_bytes())
    }
}

#[tokio::test]
async fn rows_are_compressed_up_to_their_end() {
    let text = "select 'a text that is long enough to be compressed'";
    let body = json!({ "query": text }).to_string();
    let (encoding, body) = api().gzip("POST", "/query", body).await;
    assert_eq!(encoding.as_deref(), Some("gzip"));
    // The last four bytes of gzip are the length of what was compressed.
    let length = u32::from_le_bytes(*body.last_chunk().unwrap());
    assert_eq!(length as usize, PIECES * text.len());
}

#[tokio::test]
async fn every_route_serves_clients_that_accept_gzip() {
    let api = api();
    api.register(json!({"uri": "http://endpoint:9080"})).await;
    let document = crate::routes::openapi::document();
    for (path, item) in document["paths"].as_object().unwrap() {
        let path = path
            .replace("{service}", "greeter")
            .replace("{handler}", "greet")
            .replace("{invocation_id}", &known_id().to_string())
            .replace("{operation}", "decode")
            .replace("{serde}", "json")
            .replace(['{', '}'], "");
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
            if item.get(method.to_lowercase()).is_none() {
                continue;
            }
            let body = match method {
                "GET" => String::new(),
                _ => json!({"query": "select 1 as a_name_that_is_long_enough"}).to_string(),
            };
            let (encoding, body) = api.gzip(method, &path, body).await;
            if encoding.is_some() {
                assert_eq!(body[..2], [0x1f, 0x8b], "{method} {path}");
            }
        }
    }
}
