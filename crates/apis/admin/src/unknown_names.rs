//! Refuses a change that has an unknown parameter, or a body that its route does not read.
//!
//! Obeyed in part, such a request can do what its sender wanted to prevent. The OpenAPI document says what each change
//! takes, so a new route needs no check of its own. [`crate::request::Json`] refuses the unknown fields of a body.
//! Start at [`refuse`].

use std::collections::HashMap;
use std::sync::LazyLock;

use abide_input::names::respell;
use abide_input::text::excerpt;
use axum::body::{Body, Bytes};
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest as _, MatchedPath, Request};
use axum::middleware::Next;
use axum::response::Response;
use http::request::Parts;
use http::{Method, StatusCode};
use serde_json::{Map, Value};

use crate::request::{Rejection, Strict, quoted, unknown};
use crate::routes::openapi::document;

const VERSION_PREFIXES: [&str; 4] = ["/v2", "/v3", "/v4", "/v5"];

/// The routes that change nothing although their method is `POST`.
const READS: [&str; 2] = ["/query", "/internal/services/{service}/serdes/{operation}/{serde}"];

/// The changes by their method and route.
static CHANGES: LazyLock<HashMap<(Method, String), Change>> = LazyLock::new(changes);

/// What a request that changes something may contain.
struct Change {
    parameters: Vec<String>,
    has_body: bool,
    shown_fields: &'static [&'static str],
}

/// Checks a change before its route gets it. Other requests pass.
pub(crate) async fn refuse(request: Request, next: Next) -> Result<Response, Rejection> {
    let (mut parts, body) = request.into_parts();
    let Some(change) = change_of(&parts) else {
        return Ok(next.run(Request::from_parts(parts, body)).await);
    };
    change.check_query(parts.uri.query().unwrap_or_default())?;
    if change.has_body {
        parts.extensions.insert(Strict { shown_fields: change.shown_fields });
        return Ok(next.run(Request::from_parts(parts, body)).await);
    }
    let bytes = Bytes::from_request(Request::new(body), &()).await.map_err(JsonRejection::from)?;
    change.check_empty(&bytes)?;
    Ok(next.run(Request::from_parts(parts, Body::empty())).await)
}

fn change_of(parts: &Parts) -> Option<&'static Change> {
    if parts.method.is_safe() {
        return None;
    }
    let route = parts.extensions.get::<MatchedPath>()?.as_str();
    let route = VERSION_PREFIXES.into_iter().find_map(|prefix| route.strip_prefix(prefix)).unwrap_or(route);
    // OpenAPI has no notation for a parameter that spans several segments.
    CHANGES.get(&(parts.method.clone(), route.replace("{*", "{")))
}

fn changes() -> HashMap<(Method, String), Change> {
    let document = document();
    let mut changes = HashMap::new();
    let paths = document["paths"].as_object().into_iter().flatten();
    for (route, operations) in paths.filter(|(route, _)| !READS.contains(&route.as_str())) {
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            if let Some(operation) = operations.get(method.as_str().to_ascii_lowercase()) {
                changes.insert((method, route.clone()), Change::new(route, operation));
            }
        }
    }
    changes
}

impl Change {
    fn new(route: &str, operation: &Value) -> Self {
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let in_query = parameters.filter(|parameter| parameter["in"] == "query");
        Self {
            parameters: in_query.filter_map(|parameter| parameter["name"].as_str()).map(str::to_owned).collect(),
            has_body: operation.get("requestBody").is_some(),
            shown_fields: shown_fields(route),
        }
    }

    fn parameter_names(&self) -> Vec<&str> {
        self.parameters.iter().map(String::as_str).collect()
    }

    fn check_query(&self, query: &str) -> Result<(), Rejection> {
        let known = self.parameter_names();
        let mut names = form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name);
        match names.find(|name| respell(name, &known).is_none()) {
            Some(name) => Err(Rejection { status: StatusCode::BAD_REQUEST, text: unknown("parameter", &name, &known) }),
            None => Ok(()),
        }
    }

    /// Some clients send `null` or `{}` in place of no body.
    fn check_empty(&self, body: &[u8]) -> Result<(), Rejection> {
        let fields = serde_json::from_slice::<Option<Map<String, Value>>>(body);
        if body.trim_ascii().is_empty() || fields.is_ok_and(|fields| fields.unwrap_or_default().is_empty()) {
            return Ok(());
        }
        let hint = if self.parameters.is_empty() {
            "send this request without one".to_owned()
        } else {
            format!("set {} in the URL", quoted(&self.parameter_names()))
        };
        let text = format!("unexpected body '{}': {hint}", excerpt(&String::from_utf8_lossy(body)));
        Err(Rejection { status: StatusCode::UNPROCESSABLE_ENTITY, text })
    }
}

/// The fields that only responses have. A change ignores them, so that a client can edit a response and send it back.
///
/// A setting that the route cannot change is not listed. The route reads it, and refuses another value.
fn shown_fields(route: &str) -> &'static [&'static str] {
    match route {
        "/deployments" | "/deployments/{deployment}" => &[
            "id",
            "type",
            "protocol_type",
            "http_version",
            // Only Restate shows it.
            "compression",
            "created_at",
            "min_protocol_version",
            "max_protocol_version",
            "sdk_version",
            "services",
            "info",
        ],
        "/services/{service}" => &[
            "name",
            "ty",
            "handlers",
            "documentation",
            "metadata",
            "deployment_id",
            "revision",
            "code_version",
            "info",
        ],
        "/kafka-clusters" | "/kafka-clusters/{cluster_name}" => &["name", "created_at", "subscriptions", "info"],
        "/api/v1/log-filter" => &["configured"],
        "/subscriptions" => &["info"],
        "/limits/rules" => &["inherits", "version", "last_modified_millis_since_epoch"],
        "/schedules/{name}" => &[
            "name",
            "version",
            "created_at",
            "modified_at",
            "note",
            "runs",
            "next_run_at",
            "final_run_at",
            "last_run",
            "last_skipped",
            "queued_backfills",
            "history",
            "problem",
            // `abide schedules show --json` adds it.
            "next_times",
        ],
        _ => &[],
    }
}
