//! Endpoints that are registered with their services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;
use crate::services::{DeploymentId, SchemaInfo, ServiceMetadata};
use crate::time::Time;

/// In the code versions of a registration, the key for the services that have no entry of their own.
pub const ALL_SERVICES: &str = "*";

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ListDeploymentsResponse {
    pub deployments: Vec<DeploymentResponse>,
}

/// A deployment with the names of its services.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentResponse {
    #[serde(flatten)]
    #[schema(inline)]
    pub fields: DeploymentFields,
    pub services: Vec<ServiceNameRevPair>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<SchemaInfo>,
}

/// A deployment with the details of its services.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DetailedDeploymentResponse {
    #[serde(flatten)]
    #[schema(inline)]
    pub fields: DeploymentFields,
    pub services: Vec<ServiceMetadata>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<SchemaInfo>,
}

/// A deployment without its services.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentFields {
    #[schema(value_type = DeploymentId)]
    pub id: String,
    #[serde(rename = "type", default)]
    #[schema(inline, required = true)]
    pub ty: DeploymentType,
    /// URI of the endpoint. Only of the type http.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub uri: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub protocol_type: Option<ProtocolName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(inline, nullable = false)]
    pub http_version: Option<HttpVersionName>,
    /// Whether the type BidiStream is also used over HTTP/1.1. Otherwise each step is a request there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stream_http_11: bool,
    /// Whether the operator allows streams on each transport, or on none. If absent, only HTTP/2 has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub stream: Option<bool>,
    /// The time after which a request ends as soon as no step runs. If absent, the default of the transport applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub request_limit: Option<String>,
    /// ARN of the AWS Lambda function. Only of the type lambda.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub arn: Option<String>,
    /// ARN of the role with which the function is called.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub assume_role_arn: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub additional_headers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    pub min_protocol_version: u32,
    pub max_protocol_version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub sdk_version: Option<String>,
}

/// A service in a list of deployments.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceNameRevPair {
    pub name: String,
    pub revision: u32,
}

/// The response to a registration.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RegisterDeploymentResponse {
    #[schema(value_type = DeploymentId)]
    pub id: String,
    pub services: Vec<ServiceMetadata>,
    pub min_protocol_version: u32,
    pub max_protocol_version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub sdk_version: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub info: Vec<SchemaInfo>,
}

names! {
    /// Whether the endpoint is an HTTP server or an AWS Lambda function.
    DeploymentType { Http = "http", Lambda = "lambda" }

    /// Whether the endpoint offers to keep the request open during an attempt. Only of the type http.
    ProtocolName { BidiStream = "BidiStream", RequestResponse = "RequestResponse" }

    /// Only of the type http.
    HttpVersionName { Http11 = "HTTP/1.1", Http2 = "HTTP/2.0" }
}
