//! The Kafka clusters that subscriptions read from.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_admin_types::services::SchemaInfo;
use abide_schema::{KafkaCluster, KafkaClusterError, KafkaProperties, Schema, masked_property};
use abide_types::Timestamp;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::uri::Authority;
use http::{StatusCode, header};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, OpenApi, ToSchema};

use super::bodies::{parsed, time, without_secrets};
use super::subscriptions::{SubscriptionBody, reject_masks};
use super::table::RouteTable;
use crate::context::Context;
use crate::error::AdminError;
use crate::openapi::responses::{BadRequest, Conflict, InvalidJson, NotFound, ServerError};
use crate::permission::{Policy, Subject};
use crate::request::{Json, Query};

const CONFIGURED_IN_FILE: &str = "This Kafka cluster was configured in the static cluster configuration, \
    this is deprecated. Please register it using the new Kafka Admin functionalities.";

#[derive(OpenApi)]
#[openapi(paths(list, create, show, update, delete))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/kafka-clusters", Policy::Deploy(Subject::Cluster), get(list).post(create)).route(
        "/kafka-clusters/{cluster_name}",
        Policy::Deploy(Subject::Cluster),
        get(show).patch(update).delete(delete),
    )
}

/// A name is valid if it can be the host of a subscription's `source` URI.
#[derive(Deserialize, ToSchema)]
#[schema(as = CreateKafkaClusterRequest)]
struct CreateBody {
    /// Name of the cluster, in the form of a host name.
    #[serde(deserialize_with = "parsed")]
    #[schema(value_type = String)]
    name: Authority,
    /// Options of the Kafka client. `bootstrap.servers` is required.
    #[schema(value_type = BTreeMap<String, String>)]
    properties: KafkaProperties,
}

/// Create a Kafka cluster
#[utoipa::path(
    post, path = "/kafka-clusters", operation_id = "create_kafka_cluster", tag = "kafka_cluster",
    request_body = CreateBody,
    responses(
        (
            status = 201,
            description = "Created.",
            body = ClusterBody,
            headers(("location" = String, description = "Path of the resource, relative to the API.")),
        ),
        BadRequest, Conflict, InvalidJson, ServerError,
    ),
)]
async fn create(State(context): State<Arc<Context>>, Json(body): Json<CreateBody>) -> Result<Response, AdminError> {
    reject_masks("properties", &body.properties)?;
    let cluster = KafkaCluster {
        name: body.name.to_string(),
        properties: body.properties,
        created_at: Timestamp::from_system(abide_clock::time_of_day()),
    };
    let mut tried = false;
    context
        .change_schema(|schema| {
            // An earlier attempt succeeded, but its acknowledgement was lost.
            let is_done = std::mem::replace(&mut tried, true) && schema.kafka_cluster(&cluster.name) == Some(&cluster);
            if is_done { Ok(schema.clone()) } else { Ok(schema.add_kafka_cluster(cluster.clone())?) }
        })
        .await?;
    tracing::info!(cluster = cluster.name, "Kafka cluster created");
    let location = [(header::LOCATION, format!("kafka-clusters/{}", cluster.name))];
    let body = Json(ClusterBody::new(&context.schema(), &cluster));
    Ok((StatusCode::CREATED, location, body).into_response())
}

#[derive(Serialize, ToSchema)]
struct ListKafkaClustersResponse<'a> {
    clusters: Vec<ClusterBody<'a>>,
}

/// List Kafka clusters
#[utoipa::path(
    get, path = "/kafka-clusters", operation_id = "list_kafka_clusters", tag = "kafka_cluster",
    responses((status = 200, description = "All Kafka clusters.", body = ListKafkaClustersResponse)),
)]
async fn list(State(context): State<Arc<Context>>) -> Response {
    let schema = context.schema();
    let clusters = schema.kafka_clusters();
    let clusters: Vec<_> = clusters.map(|cluster| ClusterBody::new(&schema, cluster)).collect();
    Json(ListKafkaClustersResponse { clusters }).into_response()
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct GetQuery {
    /// Include the subscriptions of the cluster.
    #[serde(default)]
    include_subscriptions: bool,
}

/// Get a Kafka cluster
#[utoipa::path(
    get, path = "/kafka-clusters/{cluster_name}", operation_id = "get_kafka_cluster", tag = "kafka_cluster",
    params(
        ("cluster_name" = String, Path, description = "Name of the Kafka cluster.", example = "my-cluster"),
        GetQuery,
    ),
    responses((status = 200, description = "The Kafka cluster.", body = DetailedClusterBody), BadRequest, NotFound),
)]
async fn show(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Query(query): Query<GetQuery>,
) -> Result<Response, AdminError> {
    let schema = context.schema();
    let Some(cluster) = schema.kafka_cluster(&name) else {
        return Err(AdminError::KafkaClusterNotFound(name));
    };
    let readers =
        schema.subscriptions().filter(|subscription| query.include_subscriptions && subscription.cluster == name);
    let ClusterBody { fields, info } = ClusterBody::new(&schema, cluster);
    let body = DetailedClusterBody { fields, subscriptions: readers.map(SubscriptionBody::from).collect(), info };
    Ok(Json(body).into_response())
}

#[derive(Deserialize, ToSchema)]
#[schema(as = UpdateKafkaClusterRequest)]
struct UpdateBody {
    /// Replaces all properties.
    #[schema(value_type = BTreeMap<String, String>)]
    properties: KafkaProperties,
}

/// Replace the properties of a Kafka cluster
#[utoipa::path(
    patch, path = "/kafka-clusters/{cluster_name}", operation_id = "update_kafka_cluster", tag = "kafka_cluster",
    params(("cluster_name" = String, Path, description = "Name of the Kafka cluster.", example = "my-cluster")),
    request_body = UpdateBody,
    responses(
        (status = 200, description = "The updated Kafka cluster.", body = ClusterBody),
        BadRequest, NotFound, InvalidJson, ServerError,
    ),
)]
async fn update(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Json(body): Json<UpdateBody>,
) -> Result<Response, AdminError> {
    let schema = context
        .change_schema(|schema| {
            let properties = restore_secrets(schema, &name, body.properties.clone());
            Ok(schema.update_kafka_cluster(&name, properties)?)
        })
        .await?;
    tracing::info!(cluster = name, "Kafka cluster changed");
    let Some(cluster) = schema.kafka_cluster(&name) else {
        return Err(AdminError::KafkaClusterNotFound(name));
    };
    Ok(Json(ClusterBody::new(&schema, cluster)).into_response())
}

/// Restores secrets that a client sends back masked, as `GET` shows them. Tools read all properties, change one, and
/// write all of them.
fn restore_secrets(schema: &Schema, name: &str, mut properties: KafkaProperties) -> KafkaProperties {
    let current = schema.kafka_cluster(name);
    for (property, value) in &mut properties {
        if let Some(secret) = current.and_then(|current| current.properties.get(property))
            && *value == masked_property(property, secret)
        {
            value.clone_from(secret);
        }
    }
    properties
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct DeleteQuery {
    /// Delete the subscriptions of the cluster, too.
    #[serde(default)]
    force: bool,
}

/// Delete a Kafka cluster
#[utoipa::path(
    delete, path = "/kafka-clusters/{cluster_name}", operation_id = "delete_kafka_cluster", tag = "kafka_cluster",
    params(
        ("cluster_name" = String, Path, description = "Name of the Kafka cluster.", example = "my-cluster"),
        DeleteQuery,
    ),
    responses((status = 202, description = "Deleted."), BadRequest, NotFound, Conflict, ServerError),
)]
async fn delete(
    State(context): State<Arc<Context>>,
    Path(name): Path<String>,
    Query(query): Query<DeleteQuery>,
) -> Result<StatusCode, AdminError> {
    let mut tried = false;
    context
        .change_schema(|schema| {
            let next = schema.remove_kafka_cluster(&name, query.force);
            match (next, std::mem::replace(&mut tried, true)) {
                // An earlier attempt removed it, but its acknowledgement was lost.
                (Err(KafkaClusterError::NothingToRemove(_)), true) => Ok(schema.clone()),
                (next, _) => Ok(next?),
            }
        })
        .await?;
    tracing::info!(cluster = name, "Kafka cluster deleted");
    Ok(StatusCode::ACCEPTED)
}

#[derive(Serialize, ToSchema)]
struct ClusterFields<'a> {
    name: &'a str,
    properties: BTreeMap<&'a str, String>,
    #[schema(format = DateTime)]
    created_at: String,
}

#[derive(Serialize, ToSchema)]
#[schema(as = SimpleKafkaClusterResponse)]
struct ClusterBody<'a> {
    #[serde(flatten)]
    #[schema(inline)]
    fields: ClusterFields<'a>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<SchemaInfo>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = KafkaClusterResponse)]
struct DetailedClusterBody<'a> {
    #[serde(flatten)]
    #[schema(inline)]
    fields: ClusterFields<'a>,
    subscriptions: Vec<SubscriptionBody<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    info: Vec<SchemaInfo>,
}

impl<'a> ClusterBody<'a> {
    fn new(schema: &Schema, cluster: &'a KafkaCluster) -> Self {
        let configured = schema.is_configured_kafka_cluster(&cluster.name);
        let note = configured.then(|| SchemaInfo { code: None, message: CONFIGURED_IN_FILE.to_owned() });
        Self {
            fields: ClusterFields {
                name: &cluster.name,
                properties: without_secrets(&cluster.properties),
                created_at: if configured { "1970-01-01T00:00:00Z".to_owned() } else { time(cluster.created_at) },
            },
            info: note.into_iter().collect(),
        }
    }
}
