//! Lists the routes of an OpenAPI document with their parameters and fields, however the document names its schemas.

use std::collections::BTreeSet;

use serde_json::Value;

use super::list::List;

const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];
/// Schemas can be recursive.
const DEPTH_MAX: usize = 16;

/// Adds a section for each route. Returns the routes as `METHOD /path`, in which `{}` stands for a parameter.
pub(super) fn add_routes(list: &mut List, document: &Value) -> Vec<String> {
    let mut routes = Vec::new();
    for (path, item) in fields(&document["paths"]) {
        let segments = path.split('/').map(|segment| if segment.starts_with('{') { "{}" } else { segment });
        let path = segments.collect::<Vec<_>>().join("/");
        for (method, operation) in fields(item).filter(|(name, _)| METHODS.contains(&name.as_str())) {
            let route = format!("{} {path}", method.to_uppercase());
            let section = format!("openapi {route}");
            for parameter in items(&item["parameters"]).chain(items(&operation["parameters"])) {
                let parameter = resolve(document, parameter);
                if parameter["in"] == "query" {
                    list.add(&section, format!("query {}", parameter["name"]));
                }
            }
            let responses = fields(&operation["responses"]).filter(|(status, _)| status.starts_with('2'));
            let bodies = responses.map(|(_, response)| ("response", response));
            for (direction, body) in bodies.chain([("request", &operation["requestBody"])]) {
                let schema = &resolve(document, body)["content"]["application/json"]["schema"];
                for entry in schema_entries(document, schema) {
                    list.add(&section, format!("{direction} {entry}"));
                }
            }
            routes.push(route);
        }
    }
    routes
}

/// The paths of all fields of a JSON schema, and the possible values of those that are enumerations.
pub(super) fn schema_entries(document: &Value, schema: &Value) -> BTreeSet<String> {
    let mut entries = BTreeSet::new();
    let mut open = vec![(String::new(), schema, 0)];
    while let Some((path, schema, depth)) = open.pop() {
        let schema = resolve(document, schema);
        if !schema.is_object() || depth == DEPTH_MAX {
            continue;
        }
        let values = items(&schema["enum"]).chain(schema.get("const"));
        entries.extend(values.filter(|value| !value.is_null()).map(|value| format!("{path} = {value}")));
        for (name, field) in fields(&schema["properties"]) {
            entries.insert(format!("{path}.{name}"));
            open.push((format!("{path}.{name}"), field, depth + 1));
        }
        open.push((format!("{path}[]"), &schema["items"], depth + 1));
        open.push((format!("{path}.*"), &schema["additionalProperties"], depth + 1));
        let parts = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|name| items(&schema[name]));
        open.extend(parts.map(|part| (path.clone(), part, depth + 1)));
    }
    entries
}

fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    let Some(pointer) = value["$ref"].as_str() else {
        return value;
    };
    let target = document.pointer(pointer.trim_start_matches('#'));
    resolve(document, target.unwrap_or_else(|| panic!("invalid reference '{pointer}'")))
}

pub(super) fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

pub(super) fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
