#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::Arc;

use abide_types::{CodeVersion, DeploymentId};
use expect_test::expect;
use serde_json::{Value, json};

use crate::register::tests::{endpoint, options};
use crate::{Defaults, Schema, ServiceChanges, register, update_service};

/// Releases of two services. Each changes only the handler `a/new`.
fn releases(count: u128) -> Schema {
    (1..=count).fold(Schema::default(), |schema, number| {
        let changed = json!({"name": "new", "output": {"jsonSchema": {"const": number}}});
        let same = json!({"name": "same", "output": {}});
        let services = json!([
            {"name": "a", "ty": "SERVICE", "handlers": [changed, same]},
            {"name": "b", "ty": "SERVICE", "handlers": [same]},
        ]);
        register(&schema, endpoint(&format!("connect://v{number}"), services), &options(number)).unwrap().0
    })
}

/// The schema after it was written and read. Also checks that the inline layout has the same content.
pub(crate) fn stored(schema: &Schema) -> Schema {
    stored_inline(schema, 4);
    let read = Schema::from_json(&schema.to_json(), Defaults::default()).unwrap();
    assert_eq!(read, *schema);
    assert!(read.shares_definitions());
    read
}

/// The schema as read from a document of one of the formats 1 to 4.
pub(crate) fn stored_inline(schema: &Schema, format: u32) -> Schema {
    let mut document: Value = serde_json::from_slice(&schema.to_json()).unwrap();
    let lists = document.as_object_mut().unwrap();
    let handlers = lists.remove("handlers").unwrap_or_default();
    let services = lists.remove("services").unwrap_or_default();
    let definition = |list: &Value, position: &Value| list[position.as_u64().unwrap() as usize].clone();
    for deployment in document["deployments"].as_array_mut().unwrap() {
        for reference in deployment["services"].as_array_mut().unwrap() {
            let mut service = definition(&services, &reference[0]);
            service["revision"] = reference[1].clone();
            for handler in service["handlers"].as_array_mut().unwrap() {
                *handler = definition(&handlers, handler);
            }
            *reference = service;
        }
    }
    document["format"] = format.into();
    let read = Schema::from_json(document.to_string().as_bytes(), Defaults::default()).unwrap();
    assert_eq!(read, *schema);
    assert!(!read.shares_definitions());
    read
}

/// The numbers of handlers, services and deployments in the document.
fn counts(schema: &Schema) -> [usize; 3] {
    let document: Value = serde_json::from_slice(&schema.to_json()).unwrap();
    ["handlers", "services", "deployments"].map(|list| document[list].as_array().map_or(0, Vec::len))
}

#[test]
fn the_shared_format_is_pinned() {
    let json = String::from_utf8(releases(1).to_json()).unwrap();
    expect![[r#"{"format":5,"handlers":[{"name":"new","kind":"plain","input":["empty",{"content-type":"*/*"}],"output":{"set_if_empty":false,"schema":{"const":1}}},{"name":"same","kind":"plain","input":["empty",{"content-type":"*/*"}],"output":{"set_if_empty":false}}],"services":[{"name":"a","kind":"service","public":true,"declared":{},"handlers":[0,1]},{"name":"b","kind":"service","public":true,"declared":{},"handlers":[1]}],"deployments":[{"id":"dp_101SZwviYzes2mjOamuMJWw","uri":"connect://v1","protocol_type":"bidi-stream","http_version":"2","created_at_ms":1,"min_protocol_version":5,"max_protocol_version":7,"sdk_version":"sdk/1","services":[[0,1],[1,1]]}]}"#]].assert_eq(&json);
}

#[test]
fn a_released_document_of_the_first_format_is_read_and_converted() {
    let json = br#"{"format":1,"deployments":[{"id":"dp_101SZwviYzes2mjOamuMJWw","uri":"http://x/","protocol_type":"bidi-stream","http_version":"2","created_at_ms":1,"min_protocol_version":5,"max_protocol_version":7,"sdk_version":"sdk/1","services":[{"name":"a","kind":"workflow","revision":1,"public":true,"retry_max_attempts":3,"handlers":[{"name":"run","kind":"workflow","workflow_completion_retention_ms":1000,"input":["empty",{"content-type":"*/*"}],"output":{"set_if_empty":false}}]}]}]}"#;
    let schema = Schema::from_json(json, Defaults::default()).unwrap();
    assert!(!schema.shares_definitions());
    let converted = String::from_utf8(stored(&schema).to_json()).unwrap();
    expect![[r#"{"format":5,"handlers":[{"name":"run","kind":"workflow","workflow_completion_retention_ms":1000,"input":["empty",{"content-type":"*/*"}],"output":{"set_if_empty":false}}],"services":[{"name":"a","kind":"workflow","public":true,"retry_max_attempts":3,"handlers":[0]}],"deployments":[{"id":"dp_101SZwviYzes2mjOamuMJWw","uri":"http://x/","protocol_type":"bidi-stream","http_version":"2","created_at_ms":1,"min_protocol_version":5,"max_protocol_version":7,"sdk_version":"sdk/1","services":[[0,1]]}]}"#]].assert_eq(&converted);
}

#[test]
fn a_definition_is_stored_once_and_disappears_with_its_last_deployment() {
    let schema = stored(&releases(50));
    assert_eq!(counts(&schema), [51, 51, 50]);
    let pruned = stored(&schema.without_deployments(&(1..=47).map(DeploymentId).collect()));
    assert_eq!(counts(&pruned), [4, 4, 3]);
    let old = pruned.resolve_at(DeploymentId(48), "a", "new").unwrap();
    assert_eq!(old.revision, 48);
    assert_eq!(old.output.schema.as_ref().unwrap().to_value(), json!({"const": 48}));
}

#[test]
fn both_layouts_share_definitions_in_memory() {
    for schema in [stored(&releases(3)), stored_inline(&releases(3), 1)] {
        let first = &schema.deployment(DeploymentId(1)).unwrap().services;
        let last = &schema.deployment(DeploymentId(3)).unwrap().services;
        assert!(std::ptr::eq(&first["b"].handlers, &last["b"].handlers));
        assert!(Arc::ptr_eq(&first["a"].handlers["same"], &last["a"].handlers["same"]));
        let runners = schema.handlers_of_runners();
        assert_eq!(Vec::from_iter(runners["v3"].iter()), ["a/new", "a/same", "b/same"]);
        assert!(Arc::ptr_eq(&runners["v1"], &runners["v3"]));
    }
}

#[test]
fn a_change_of_a_service_spares_the_revisions_with_the_same_definition() {
    let schema = stored(&releases(2));
    let streams = ServiceChanges { streams: Some(true), ..ServiceChanges::default() };
    let changed = stored(&update_service(&schema, "b", &streams).unwrap());
    assert!(changed.service("b").unwrap().streams.enabled);
    assert!(!changed.service_at(DeploymentId(1), "b").unwrap().streams.enabled);
}

#[test]
fn a_reference_without_a_definition_is_an_error() {
    let json = String::from_utf8(releases(1).to_json()).unwrap();
    for (valid, invalid, message) in [(":[1]", ":[7]", "a handler '7'"), ("[1,1]", "[8,1]", "a service '8'")] {
        let error = Schema::from_json(json.replace(valid, invalid).as_bytes(), Defaults::default()).unwrap_err();
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[test]
fn an_invalid_stored_code_version_counts_as_none() {
    let services =
        json!([{"name": "a", "ty": "SERVICE", "metadata": {"abide.version": "77"}, "handlers": [{"name": "h"}]}]);
    let (schema, _) = register(&Schema::default(), endpoint("http://a/", services), &options(1)).unwrap();
    assert_eq!(stored(&schema).code_version_at(DeploymentId(1), "a"), CodeVersion::new(77));
    let json = String::from_utf8(schema.to_json()).unwrap().replace(r#""77""#, r#""1.2-beta""#);
    let old = Schema::from_json(json.as_bytes(), Defaults::default()).unwrap();
    assert_eq!(old.resolve("a", "h").unwrap().code_version, None);
}
