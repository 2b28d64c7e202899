//! Instances of services that clients discover by name.
//!
//! The state machine only stores which instances exist. Their leases are in the memory of the leader, which proposes to
//! remove an instance when its heartbeats stop. Start at [`Transaction::change_instances`].

use bytes::Bytes;
use prost::Message as _;

use crate::action::Action;
use crate::apply::Transaction;
use crate::keys;
use crate::proto;
use crate::store::StoreError;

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
