//! Lists the services and consumer groups that a restored cluster will contact. Start at [`contacts`].

use std::collections::{BTreeMap, BTreeSet};

use abide_metadata::keys;
use abide_rpc::proto::snapshots::{ContactedEndpoint, ContactedGroup, Contacts};
use abide_schema::{Defaults, Schema, Subscription};
use abide_types::credentials::masked_address;
use abide_types::{Timestamp, error_chain};

use super::create::BackupError;

/// A reset goes this far back from the backup, because records are dated by their producers, before they are read.
const RESET_MARGIN_MS: u64 = 60_000;

/// What a cluster with this schema document contacts. A cluster without deployments may have no such document.
///
/// Includes the deployments without traffic, because invocations can be pinned to them. `names` are the keys of
/// all documents of the cluster.
///
/// # Errors
/// The document is invalid.
pub fn contacts(document: Option<&[u8]>, names: &[&str], backed_up_at: Timestamp) -> Result<Contacts, BackupError> {
    let Some(document) = document else {
        return Ok(Contacts::default());
    };
    let schema = Schema::from_json(document, Defaults::default())
        .map_err(|error| BackupError::Document { key: keys::SCHEMA.to_owned(), reason: error_chain(&error) })?;
    let mut services: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for deployment in schema.deployments() {
        services.entry(masked_address(&deployment.uri)).or_default().extend(deployment.services.keys().cloned());
    }
    let endpoints = services
        .into_iter()
        .map(|(address, services)| ContactedEndpoint { address, services: Vec::from_iter(services) });
    let groups = schema
        .subscriptions()
        .map(|subscription| group_of(&schema, subscription, reset_time(subscription, names, backed_up_at)));
    Ok(Contacts { endpoints: endpoints.collect(), groups: groups.collect() })
}

fn group_of(schema: &Schema, subscription: &Subscription, reset_to: Option<u64>) -> ContactedGroup {
    // The schema lacks the Kafka clusters of the configuration file.
    let mut properties = schema.consumer_properties(subscription).unwrap_or_else(|| subscription.options.clone());
    let group = properties.remove("group.id").unwrap_or_else(|| subscription.id.to_string());
    ContactedGroup { group, source: subscription.source(), reset_to }
}

/// The time to which the group of a subscription needs a reset, if the backup does not say how far it had read.
fn reset_time(subscription: &Subscription, names: &[&str], backed_up_at: Timestamp) -> Option<u64> {
    let checkpoints = format!("{}/{}/", keys::SUBSCRIPTION_CHECKPOINTS, subscription.id);
    let has_checkpoints = names.iter().any(|name| name.starts_with(&checkpoints));
    let created_at = subscription.created_at.unwrap_or_default();
    let time = backed_up_at.0.saturating_sub(RESET_MARGIN_MS).max(created_at.0);
    (!has_checkpoints && created_at <= backed_up_at).then_some(time)
}
