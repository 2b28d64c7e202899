//! How responses and messages show instances.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_partition_client::instance_directory::{InstanceList, InstanceUpdate};
use abide_partition_client::instances::Instance;
use abide_types::Timestamp;
use bytes::Bytes;
use serde::Serialize;

use crate::response;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InstanceBody<'a> {
    instance_id: &'a str,
    ip: &'a str,
    port: u32,
    #[serde(skip_serializing_if = "str::is_empty")]
    region: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    zone: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<&'a str, &'a str>,
    registered_at: String,
}

impl<'a> From<&'a Instance> for InstanceBody<'a> {
    fn from(instance: &'a Instance) -> Self {
        let metadata = instance.metadata.iter();
        Self {
            instance_id: &instance.id,
            ip: &instance.ip,
            port: instance.port,
            region: &instance.region,
            zone: &instance.zone,
            metadata: metadata.map(|pair| (pair.key.as_str(), pair.value.as_str())).collect(),
            registered_at: response::civil(Timestamp(instance.registered_at)).to_string(),
        }
    }
}

/// A message to a subscriber.
#[derive(Serialize)]
#[serde(rename_all = "camelCase", tag = "type")]
enum Message<'a> {
    #[serde(rename_all = "camelCase")]
    Snapshot { service_id: &'a str, instances: Vec<InstanceBody<'a>> },
    #[serde(rename_all = "camelCase")]
    Change { service_id: &'a str, registered: Vec<InstanceBody<'a>>, removed: &'a [String] },
}

impl Message<'_> {
    fn to_text(&self) -> Bytes {
        let text = serde_json::to_vec(self);
        text.expect("these structs are always valid JSON").into()
    }
}

fn bodies(instances: &[Arc<Instance>]) -> Vec<InstanceBody<'_>> {
    let instances = instances.iter().map(|instance| &**instance);
    instances.map(InstanceBody::from).collect()
}

/// The message with all instances.
pub(crate) fn snapshot(service_id: &str, list: &InstanceList) -> Bytes {
    list.text.get_or_create(|| {
        let message = Message::Snapshot { service_id, instances: bodies(&list.instances) };
        message.to_text()
    })
}

/// The message about a change.
pub(crate) fn change(service_id: &str, update: &InstanceUpdate) -> Bytes {
    update.text.get_or_create(|| {
        let message = Message::Change { service_id, registered: bodies(&update.registered), removed: &update.removed };
        message.to_text()
    })
}
