//! Instances of services that clients discover by name.
//!
//! The state machine only stores which instances exist. Their leases are in the memory of the leader, which proposes to
//! remove an instance when its heartbeats stop. Start at [`Transaction::change_instances`].

use std::time::Duration;

use abide_types::Feature;
use bytes::Bytes;
use prost::Message as _;

use crate::action::Action;
use crate::apply::Transaction;
use crate::keys;
use crate::proto;
use crate::store::StoreError;

impl proto::Instance {
    /// The lease of an instance that has none of its own.
    pub const USUAL_LEASE: Duration = Duration::from_secs(30);

    /// How long the instance stays listed without a heartbeat.
    pub fn lease(&self) -> Duration {
        self.lease_seconds.map_or(Self::USUAL_LEASE, Duration::from_secs)
    }
}

impl Transaction<'_> {
    pub(crate) fn change_instances(&mut self, change: proto::ChangeInstances) -> Result<(), StoreError> {
        let service = change.service;
        let mut removed = Vec::new();
        for instance in change.remove {
            let key = keys::instance(&service, &instance.id);
            let stored = self.store.get(&key)?;
            let stored = stored.map(|row| decode(&service, row)).transpose()?;
            if stored.is_some_and(|stored| stored.position == instance.position) {
                self.store.delete(key);
                removed.push(instance.id);
            }
        }
        let mut registered = None;
        if let Some(mut instance) = change.register {
            instance.registered_at = self.at.0;
            instance.position = self.incarnation();
            if !self.has(Feature::InstanceLeases) {
                instance.lease_seconds = None;
            }
            let key = keys::instance(&service, &instance.id);
            self.store.put(key, instance.encode_to_vec().into());
            registered = Some(Box::new(instance));
        }
        if registered.is_some() || !removed.is_empty() {
            self.actions.push(Action::InstancesChanged { service, registered, removed });
        }
        Ok(())
    }
}

fn decode(service: &str, row: Bytes) -> Result<proto::Instance, StoreError> {
    proto::Instance::decode(row).map_err(|source| StoreError {
        what: "decode an instance",
        place: service.to_owned(),
        source: Some(Box::new(source)),
    })
}
