//! The limit on the size of the schema.

use abide_metadata::DOCUMENT_BYTES_MAX;

use super::*;

#[tokio::test]
async fn a_full_schema_refuses_only_what_adds_to_it() {
    let api = api();
    let stored = async || api.context.engine.read_document(keys::SCHEMA).await.unwrap();
    let oldest = api.register(json!({"uri": "http://v1"})).await;
    api.register(json!({"uri": "http://v2"})).await;
    let newest = api.register(json!({"uri": "http://v3", "metadata": {"note": "FILL"}})).await;
    let (version, document) = stored().await;
    let filling = "x".repeat(DOCUMENT_BYTES_MAX - document.len());
    let full = String::from_utf8_lossy(&document).replace("FILL", &filling);
    api.context.engine.write_document(keys::SCHEMA, version, full.into()).await.unwrap();

    for dry_run in [true, false] {
        let (status, body) = api.ask("POST", "/deployments", json!({"uri": "http://v4", "dry_run": dry_run})).await;
        assert!(status == 409 && body.contains("`abide deployments prune`"), "{status} {body}");
    }
    let traffic = format!("/api/v1/deployments/{newest}/traffic");
    assert_eq!(api.ask("PUT", &traffic, json!({"percent": 0})).await.0, 200);
    assert!(stored().await.1.len() > DOCUMENT_BYTES_MAX);
    assert_eq!(api.ask("DELETE", &format!("/deployments/{oldest}?force=true"), Value::Null).await.0, 202);
    assert_eq!(api.schema().deployments().count(), 2);
}
