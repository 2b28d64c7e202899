//! The OpenAPI 3.1 document of this API.
//!
//! The document is written by hand. `openapi/document.json` in the crate's folder has the parts that all routes share;
//! each group of routes has its own file beside it. To add a route, describe it in one of these files: a test compares
//! them with the router.

use std::sync::LazyLock;

use bytes::Bytes;
use serde_json::{Map, Value};

const BASE: &str = include_str!("../../openapi/document.json");

/// The groups of routes, in the order of the tags in the document.
const PARTS: [&str; 11] = [
    include_str!("../../openapi/deployments.json"),
    include_str!("../../openapi/services.json"),
    include_str!("../../openapi/invocations.json"),
    include_str!("../../openapi/payloads.json"),
    include_str!("../../openapi/query.json"),
    include_str!("../../openapi/kafka.json"),
    include_str!("../../openapi/limits.json"),
    include_str!("../../openapi/schedules.json"),
    include_str!("../../openapi/observe.json"),
    include_str!("../../openapi/placement.json"),
    include_str!("../../openapi/system.json"),
];

static DOCUMENT: LazyLock<Bytes> =
    LazyLock::new(|| serde_json::to_vec(&document()).unwrap_or_default().into());

/// The document as JSON text.
pub(crate) fn encoded() -> Bytes {
    DOCUMENT.clone()
}

/// The complete document.
pub(crate) fn document() -> Value {
    let mut document = parse(BASE);
    for part in PARTS {
        merge(&mut document, parse(part));
    }
    let mut document = Value::Object(document);
    document["info"]["version"] = abide_types::INTERFACE_VERSION.into();
    document
}

fn parse(text: &str) -> Map<String, Value> {
    serde_json::from_str(text).expect("the files are compiled in, and tests parse them")
}

/// Merges objects recursively and appends arrays.
fn merge(into: &mut Map<String, Value>, from: Map<String, Value>) {
    for (key, value) in from {
        match (into.get_mut(&key), value) {
            (Some(Value::Object(into)), Value::Object(from)) => merge(into, from),
            (Some(Value::Array(into)), Value::Array(from)) => into.extend(from),
            (known, value) => {
                debug_assert!(known.is_none(), "{key} is described twice");
                into.insert(key, value);
            }
        }
    }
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
            if let Some(id) = value.get("operationId").and_then(Value::as_str) {
                assert!(
                    operations.insert(id.to_owned()),
                    "duplicate operation id {id}"
                );
            }
        });
        for (name, _) in document["components"]["schemas"].as_object().unwrap() {
            let pointer = format!("/components/schemas/{name}");
            assert!(used.contains(&pointer), "unused schema {pointer}");
        }
        assert_eq!(document["openapi"], "3.1.0");
    }

    #[test]
    fn every_path_declares_its_parameters() {
        for (path, item) in document()["paths"].as_object().unwrap() {
            let expected: BTreeSet<_> = path
                .split('/')
                .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
                .collect();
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
