//! The server itself: version, health and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_types::Feature;
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{StatusCode, header};
use serde::Serialize;
use utoipa::{OpenApi, ToSchema};

use super::table::RouteTable;
use crate::context::Context;
use crate::permission::Policy;

/// The features that tools look for, and whether they are on.
const FEATURES: [(&str, bool); 20] = [
    ("code_versions", true),
    ("gcp_workload_identity_federation", false),
    ("inconsistent_state_mutation_cleanup", false),
    ("invocation_source_ingestion", false),
    ("invoker_yield", false),
    ("kafka_scope", false),
    ("preflight_invocation_termination_retention", false),
    ("preflight_signal_recording", false),
    ("protocol_v7", true),
    ("schema_bilrost_encoding", false),
    ("scoped_key_rules", true),
    ("scoped_promise_table_migration", false),
    ("scoped_state_table_migration", false),
    ("scoped_virtual_objects", true),
    ("time_filters", true),
    ("unique_random_seeds", false),
    ("vqueue_obsolete_cleanup", false),
    ("vqueues", false),
    ("vqueues_async_refill", false),
    ("vqueues_migration_skip_completed", false),
];

/// The features that are on only after the upgrade is finalized.
const CLUSTER_FEATURES: [(&str, Feature); 1] = [("imports", Feature::Imports)];

#[derive(OpenApi)]
#[openapi(paths(version, health, metrics))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default()
        .route("/version", Policy::Open, get(version))
        .route("/health", Policy::Open, get(health))
        .route("/metrics", Policy::Monitor, get(metrics))
}

#[derive(Serialize, ToSchema)]
#[schema(as = VersionInformation)]
struct VersionBody<'a> {
    /// Semantic version of the interface. Clients select the form of their requests by it.
    version: &'static str,
    /// The release of Abide that this node runs.
    release: &'static str,
    /// Lowest supported version prefix.
    min_admin_api_version: u8,
    /// Highest supported version prefix.
    max_admin_api_version: u8,
    /// URL of the ingress for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    ingress_endpoint: Option<&'a str>,
    /// Experimental features and whether they are enabled.
    features: BTreeMap<&'static str, bool>,
}

/// Get version information
#[utoipa::path(
    get, path = "/version", operation_id = "version", tag = "version",
    responses((status = 200, description = "Version of the interface.", body = VersionBody)),
)]
async fn version(State(context): State<Arc<Context>>) -> Response {
    let body = VersionBody {
        version: abide_types::INTERFACE_VERSION,
        release: env!("CARGO_PKG_VERSION"),
        min_admin_api_version: 2,
        max_admin_api_version: 5,
        ingress_endpoint: context.options.ingress_endpoint.as_deref(),
        features: FEATURES
            .into_iter()
            .chain(CLUSTER_FEATURES.map(|(name, feature)| (name, context.engine.has(feature))))
            .collect(),
    };
    Json(body).into_response()
}

/// Check this node
#[utoipa::path(
    get, path = "/health", operation_id = "health", tag = "health",
    responses((status = 200, description = "The node is healthy.")),
)]
async fn health() -> StatusCode {
    StatusCode::OK
}

/// Get the metrics of this node
#[utoipa::path(
    get, path = "/metrics", operation_id = "metrics", tag = "metrics",
    responses((status = 200, description = "Metrics as Prometheus text.", content((String = "text/plain")))),
)]
async fn metrics(State(context): State<Arc<Context>>) -> Response {
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4")];
    (content_type, (context.metrics)()).into_response()
}
