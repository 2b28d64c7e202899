//! The JSON format in which the metadata plane stores the schema. No other module knows its field
//! names.
//!
//! The definitions of services and handlers are [`shared`]. Stored documents can also have them [`inline`]. Start at
//! [`Schema::to_json`].

mod definitions;
mod deployment;
mod error;
mod inline;
mod legacy;
mod shared;
#[cfg(test)]
pub(crate) mod tests;
mod traffic;

use std::collections::BTreeMap;

use abide_types::{SubscriptionId, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use self::deployment::DeploymentDoc;
pub use self::error::DocumentError;
use self::error::FORMAT;
use self::traffic::TrafficDoc;
use crate::deployment::ServiceRevision;
use crate::kafka::{KafkaCluster, Subscription};
use crate::schema::Schema;
use crate::settings::Defaults;
use crate::traffic::Traffic;

/// The first format in which deployments share their definitions.
const SHARED_FORMAT: u32 = 5;

#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

/// `Offered` is a service within a deployment. `Handler` and `Service` are shared definitions, which are written as text
/// that is already encoded.
#[derive(Serialize, Deserialize)]
struct Document<Offered, Handler = Box<RawValue>, Service = Box<RawValue>> {
    format: u32,
    /// Since format 5.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    handlers: Vec<Handler>,
    /// Since format 5.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    services: Vec<Service>,
    deployments: Vec<DeploymentDoc<Offered>>,
    /// Since format 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    kafka_clusters: Vec<KafkaClusterDoc>,
    /// Since format 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    subscriptions: Vec<SubscriptionDoc>,
    /// Standby and ramps exist since format 4.
    #[serde(default, skip_serializing_if = "TrafficDoc::is_empty")]
    traffic: TrafficDoc,
}

#[derive(Serialize, Deserialize)]
struct KafkaClusterDoc {
    name: String,
    properties: BTreeMap<String, String>,
    created_at_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct SubscriptionDoc {
    id: String,
    cluster: String,
    topic: String,
    service: String,
    handler: String,
    options: BTreeMap<String, String>,
    /// When the subscription was created. Stored documents can lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    created_at_ms: Option<u64>,
}

impl Schema {
    /// Encodes the schema.
    pub fn to_json(&self) -> Vec<u8> {
        let mut writer = shared::Writer::new();
        let deployments =
            self.deployments().map(|deployment| DeploymentDoc::new(deployment, |service| writer.service(service)));
        let deployments = deployments.collect();
        let document = Document {
            format: FORMAT,
            handlers: writer.handlers.texts,
            services: writer.services.texts,
            deployments,
            // Clusters of the configuration file are not stored.
            kafka_clusters: self.kafka().clusters.values().map(Into::into).collect(),
            subscriptions: self.subscriptions().map(Into::into).collect(),
            traffic: self.traffic().into(),
        };
        serde_json::to_vec(&document).expect("strings, numbers and maps with string keys")
    }

    /// Decodes a document. An empty document is an empty schema, as before the first registration.
    pub fn from_json(json: &[u8], defaults: Defaults) -> Result<Self, DocumentError> {
        if json.is_empty() {
            return Ok(Self::new([], defaults));
        }
        let FormatOnly { format } = serde_json::from_slice(json)?;
        if format > FORMAT {
            return Err(DocumentError::Newer { found: format });
        }
        if format < SHARED_FORMAT {
            let document: Document<_> = serde_json::from_slice(json)?;
            let mut reader = inline::Reader::default();
            return document.read(|service| reader.service(service), defaults);
        }
        let mut document: Document<_, _, _> = serde_json::from_slice(json)?;
        let handlers = std::mem::take(&mut document.handlers);
        let services = std::mem::take(&mut document.services);
        let reader = shared::Reader::new(handlers, services)?;
        let schema = document.read(|reference| reader.service(reference), defaults)?;
        Ok(schema.with_shared_definitions())
    }
}

impl<Offered, Handler, Service> Document<Offered, Handler, Service> {
    fn read(
        self,
        mut read_service: impl FnMut(Offered) -> Result<ServiceRevision, DocumentError>,
        defaults: Defaults,
    ) -> Result<Schema, DocumentError> {
        let deployments = self.deployments.into_iter().map(|doc| doc.read(&mut read_service));
        let deployments: Vec<_> = deployments.collect::<Result<_, _>>()?;
        let clusters = self.kafka_clusters.into_iter().map(KafkaCluster::from);
        let clusters = clusters.map(|cluster| (cluster.name.clone(), cluster));
        let subscriptions = self.subscriptions.into_iter().map(|doc| {
            let subscription = Subscription::try_from(doc)?;
            Ok((subscription.id, subscription))
        });
        let subscriptions = subscriptions.collect::<Result<_, DocumentError>>()?;
        let schema = Schema::from_parts(deployments, read_traffic(self.traffic)?, defaults);
        Ok(schema.change_kafka(|kafka| {
            kafka.clusters = clusters.collect();
            kafka.subscriptions = subscriptions;
        }))
    }
}

fn read_traffic(doc: TrafficDoc) -> Result<Traffic, DocumentError> {
    let invalid = |value| DocumentError::BadValue { field: "traffic", value };
    Traffic::try_from(doc).map_err(invalid)
}

impl From<&KafkaCluster> for KafkaClusterDoc {
    fn from(cluster: &KafkaCluster) -> Self {
        Self { name: cluster.name.clone(), properties: cluster.properties.clone(), created_at_ms: cluster.created_at.0 }
    }
}

impl From<KafkaClusterDoc> for KafkaCluster {
    fn from(doc: KafkaClusterDoc) -> Self {
        Self { name: doc.name, properties: doc.properties, created_at: Timestamp(doc.created_at_ms) }
    }
}

impl From<&Subscription> for SubscriptionDoc {
    fn from(subscription: &Subscription) -> Self {
        Self {
            id: subscription.id.to_string(),
            cluster: subscription.cluster.clone(),
            topic: subscription.topic.clone(),
            service: subscription.service.clone(),
            handler: subscription.handler.clone(),
            options: subscription.options.clone(),
            created_at_ms: subscription.created_at.map(|at| at.0),
        }
    }
}

impl TryFrom<SubscriptionDoc> for Subscription {
    type Error = DocumentError;

    fn try_from(doc: SubscriptionDoc) -> Result<Self, DocumentError> {
        Ok(Self {
            id: doc
                .id
                .parse::<SubscriptionId>()
                .map_err(|_| DocumentError::BadValue { field: "subscription id", value: doc.id })?,
            cluster: doc.cluster,
            topic: doc.topic,
            service: doc.service,
            handler: doc.handler,
            options: doc.options,
            created_at: doc.created_at_ms.map(Timestamp),
        })
    }
}
