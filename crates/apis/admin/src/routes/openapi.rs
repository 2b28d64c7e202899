//! The OpenAPI 3.1 document of this API, generated from the handlers and their types. Start at [`document`].
//!
//! To describe a route, add `#[utoipa::path]` to its handler and list it in the `Api` of its file. The comments of
//! handlers and types become the descriptions. A test compares the document with the router. A change is refused if it
//! has a parameter or a body that the document lacks.

use std::sync::LazyLock;

use axum::response::{IntoResponse, Response};
use axum::routing::get;
use bytes::Bytes;
use http::header;
use serde_json::{Map, Value, json};
use utoipa::OpenApi;

use super::table::RouteTable;
use super::{
    batches, cluster, deployments, figures, imports, incident_handler, incidents, invocation_events, invocations,
    kafka_clusters, limits, object_state, payloads, placement, plans, pruning, query, repairs, replays, runners,
    schedules, search, services, session, subscriptions, summary, system, traffic, why,
};
use crate::openapi::responses;
use crate::permission::{Policy, Subject};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Admin API",
        description = "Registers deployments, shows and changes services, operates on invocations and state, and \
            answers SQL queries. Every path exists without a prefix and under `/v2` to `/v5`. Operations \
            say where `/v2` differs. Changes that a browser sends for another website are rejected with \
            403.",
        license(name = "Apache-2.0", identifier = "Apache-2.0"),
    ),
    tags(
        (name = "deployment", description = "Deployments: endpoints and the services they offer"),
        (name = "service", description = "Services in their latest revision"),
        (name = "service_handler", description = "Handlers of services"),
        (name = "invocation", description = "Running and retained invocations"),
        (name = "payload", description = "Payloads of journals, state and streams"),
        (name = "introspection", description = "SQL over invocations, journals, state, registry and cluster"),
        (name = "kafka_cluster", description = "Kafka clusters"),
        (name = "subscription", description = "Subscriptions of handlers to topics"),
        (name = "rule", description = "Rules that limit when invocations start"),
        (name = "vqueue", description = "Virtual queues"),
        (name = "schedule", description = "Invocations at given times"),
        (name = "observability", description = "Status of the cluster and log filter of this node"),
        (name = "placement", description = "Which nodes hold and lead partitions"),
        (name = "version", description = "Version of the API"),
        (name = "health", description = "Health of this node"),
        (name = "cluster_health", description = "Health of the cluster"),
        (name = "metrics", description = "Metrics of this node"),
        (name = "openapi", description = "This document"),
    ),
    paths(show),
)]
struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/openapi", Policy::View(Subject::Document), get(show))
}

/// Get this document
#[utoipa::path(
    get, path = "/openapi", operation_id = "openapi", tag = "openapi",
    responses((status = 200, description = "An OpenAPI 3.1 document.", body = Object)),
)]
async fn show() -> Response {
    static ENCODED: LazyLock<Bytes> = LazyLock::new(|| document().to_string().into());
    let content_type = [(header::CONTENT_TYPE, "application/json")];
    (content_type, ENCODED.clone()).into_response()
}

/// The complete document.
pub(crate) fn document() -> Value {
    let mut api = Api::openapi();
    api.info.version = abide_types::INTERFACE_VERSION.to_owned();
    // `utoipa` takes it from the manifest of this crate.
    api.info.contact = None;
    for part in [
        deployments::Api::openapi,
        pruning::Api::openapi,
        traffic::Api::openapi,
        replays::Api::openapi,
        figures::Api::openapi,
        search::Api::openapi,
        plans::Api::openapi,
        batches::Api::openapi,
        why::Api::openapi,
        incidents::Api::openapi,
        incident_handler::Api::openapi,
        runners::Api::openapi,
        repairs::Api::openapi,
        services::Api::openapi,
        object_state::Api::openapi,
        invocations::Api::openapi,
        summary::Api::openapi,
        invocation_events::Api::openapi,
        imports::Api::openapi,
        payloads::Api::openapi,
        super::streams::Api::openapi,
        query::Api::openapi,
        kafka_clusters::Api::openapi,
        subscriptions::Api::openapi,
        limits::Api::openapi,
        schedules::Api::openapi,
        cluster::Api::openapi,
        placement::Api::openapi,
        system::Api::openapi,
        session::Api::openapi,
    ] {
        api.merge(part());
    }
    responses::add_to(&mut api);
    let mut document = json!(api);
    let schemas = &mut document["components"]["schemas"];
    for schema in schemas.as_object_mut().into_iter().flat_map(Map::values_mut) {
        merge_flattened(schema);
    }
    schemas["RegisterDeploymentRequest"]["anyOf"] = json!([{ "required": ["uri"] }, { "required": ["arn"] }]);
    document
}

/// Turns the `allOf` of a response with `#[serde(flatten)]` into one object. Otherwise a part that denies unknown
/// fields would reject the fields of the other parts.
fn merge_flattened(schema: &mut Value) {
    let Some(Value::Array(parts)) = schema.as_object_mut().and_then(|schema| schema.remove("allOf")) else {
        return;
    };
    let mut properties = Map::new();
    let mut required = Vec::new();
    for part in &parts {
        required.extend(part["required"].as_array().into_iter().flatten().cloned());
        let fields = part["properties"].as_object();
        for (name, field) in fields.expect("flattened fields have `#[schema(inline)]`") {
            if field["writeOnly"] == true {
                continue;
            }
            // Only a request can leave out a field that has a default.
            if field.get("default").is_some() {
                required.push(name.as_str().into());
            }
            properties.insert(name.clone(), field.clone());
        }
    }
    schema["type"] = "object".into();
    schema["required"] = required.into();
    schema["properties"] = properties.into();
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_reference_resolves_and_every_operation_id_is_unique() {
        let document = document();
        let mut operations = BTreeSet::new();
        let mut used = BTreeSet::new();
        visit(&document, &mut |value| {
            if let Some(reference) = value.get("$ref").and_then(Value::as_str) {
                let pointer = reference.strip_prefix('#').unwrap();
                assert!(document.pointer(pointer).is_some(), "{reference}");
                used.insert(pointer.to_owned());
            }
            // For an inlined enumeration whose field has a comment or a default, `utoipa` writes an `allOf`
            // that no value satisfies. Put them on the enumeration.
            assert!(value.get("allOf").is_none(), "{value}");
            if let Some(id) = value.get("operationId").and_then(Value::as_str) {
                assert!(operations.insert(id.to_owned()), "duplicate operation id {id}");
            }
        });
        for (name, _) in document["components"]["schemas"].as_object().unwrap() {
            let pointer = format!("/components/schemas/{name}");
            assert!(used.contains(&pointer), "unused schema {pointer}");
        }
        assert_eq!(document["openapi"], "3.1.0");
    }

    #[test]
    fn a_schedule_in_a_response_is_one_object_without_the_fields_of_requests() {
        let document = document();
        let schemas = &document["components"]["schemas"];
        let has = |schema: &str, field: &str| schemas[schema]["properties"].get(field).is_some();
        assert!(has("ScheduleResponse", "cron") && has("ScheduleResponse", "runs"));
        assert!(has("ScheduleRequest", "dry_run") && !has("ScheduleResponse", "dry_run"));
        assert_eq!(schemas["ScheduleRequest"]["additionalProperties"], false);
        assert!(schemas["ScheduleResponse"].get("additionalProperties").is_none());
    }

    #[test]
    fn every_path_declares_its_parameters() {
        for (path, item) in document()["paths"].as_object().unwrap() {
            let expected: BTreeSet<_> =
                path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')).collect();
            for operation in item.as_object().unwrap().values() {
                let parameters = operation.get("parameters").and_then(Value::as_array);
                let found: BTreeSet<_> = parameters
                    .into_iter()
                    .flatten()
                    .filter(|parameter| parameter["in"] == "path")
                    .map(|parameter| parameter["name"].as_str().unwrap())
                    .collect();
                assert_eq!(found, expected, "{path}");
            }
        }
    }

    fn visit(value: &Value, see: &mut impl FnMut(&Value)) {
        see(value);
        match value {
            Value::Array(items) => items.iter().for_each(|item| visit(item, see)),
            Value::Object(fields) => fields.values().for_each(|field| visit(field, see)),
            _ => {}
        }
    }
}
