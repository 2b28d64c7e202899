//! The part of the schema document that stores a deployment.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_types::{DeploymentId, Timestamp};
use serde::{Deserialize, Serialize};

use super::error::DocumentError;
use crate::deployment::{Deployment, HttpVersion, ProtocolType, ServiceRevision};
use crate::id_token::IdToken;
use crate::requests::{RequestSettings, Streaming};

/// `S` is a whole service, or a reference to one.
#[derive(Serialize, Deserialize)]
pub(super) struct DeploymentDoc<S> {
    id: String,
    /// Since format 3, this can be the ARN of a function.
    uri: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    /// Since format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id_token: Option<IdTokenDoc>,
    protocol_type: ProtocolTypeDoc,
    http_version: HttpVersionDoc,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stream_http_11: bool,
    /// Since format 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    no_stream: bool,
    /// Since format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request_limit_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    additional_headers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    created_at_ms: u64,
    min_protocol_version: u32,
    max_protocol_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sdk_version: Option<String>,
    services: Vec<S>,
}

#[derive(Serialize, Deserialize)]
struct IdTokenDoc {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    audience: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    service_account: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum ProtocolTypeDoc {
    BidiStream,
    RequestResponse,
}

#[derive(Serialize, Deserialize)]
enum HttpVersionDoc {
    #[serde(rename = "1.1")]
    Http11,
    #[serde(rename = "2")]
    Http2,
}

impl<S> DeploymentDoc<S> {
    pub(super) fn new<'a>(deployment: &'a Deployment, write_service: impl FnMut(&'a ServiceRevision) -> S) -> Self {
        Self {
            id: deployment.id.to_string(),
            uri: deployment.uri.clone(),
            role: deployment.role.clone(),
            id_token: deployment.id_token.as_ref().map(|id_token| IdTokenDoc {
                audience: id_token.audience.clone(),
                service_account: id_token.service_account.clone(),
            }),
            protocol_type: match deployment.protocol_type {
                ProtocolType::BidiStream => ProtocolTypeDoc::BidiStream,
                ProtocolType::RequestResponse => ProtocolTypeDoc::RequestResponse,
            },
            stream_http_11: deployment.requests.streaming == Streaming::Always,
            no_stream: deployment.requests.streaming == Streaming::Never,
            request_limit_ms: deployment.requests.limit.map(|limit| limit.as_millis().try_into().unwrap_or(u64::MAX)),
            http_version: match deployment.http_version {
                HttpVersion::Http11 => HttpVersionDoc::Http11,
                HttpVersion::Http2 => HttpVersionDoc::Http2,
            },
            additional_headers: deployment.additional_headers.clone(),
            metadata: deployment.metadata.clone(),
            created_at_ms: deployment.created_at.0,
            min_protocol_version: deployment.min_protocol_version,
            max_protocol_version: deployment.max_protocol_version,
            sdk_version: deployment.sdk_version.clone(),
            services: deployment.services.values().map(write_service).collect(),
        }
    }

    pub(super) fn read(
        self,
        read_service: impl FnMut(S) -> Result<ServiceRevision, DocumentError>,
    ) -> Result<Deployment, DocumentError> {
        let services = self.services.into_iter().map(read_service);
        let streaming = if self.no_stream {
            Streaming::Never
        } else if self.stream_http_11 {
            Streaming::Always
        } else {
            Streaming::OverHttp2
        };
        Ok(Deployment {
            id: self
                .id
                .parse::<DeploymentId>()
                .map_err(|_| DocumentError::BadValue { field: "deployment id", value: self.id })?,
            uri: self.uri,
            role: self.role,
            id_token: self
                .id_token
                .map(|token| IdToken { audience: token.audience, service_account: token.service_account }),
            protocol_type: match self.protocol_type {
                ProtocolTypeDoc::BidiStream => ProtocolType::BidiStream,
                ProtocolTypeDoc::RequestResponse => ProtocolType::RequestResponse,
            },
            requests: RequestSettings { streaming, limit: self.request_limit_ms.map(Duration::from_millis) },
            http_version: match self.http_version {
                HttpVersionDoc::Http11 => HttpVersion::Http11,
                HttpVersionDoc::Http2 => HttpVersion::Http2,
            },
            additional_headers: self.additional_headers,
            metadata: self.metadata,
            created_at: Timestamp(self.created_at_ms),
            min_protocol_version: self.min_protocol_version,
            max_protocol_version: self.max_protocol_version,
            sdk_version: self.sdk_version,
            services: services
                .map(|service| service.map(|service| (service.name.clone(), service)))
                .collect::<Result<_, _>>()?,
        })
    }
}
