//! Instances of services that clients discover by name.
//!
//! A service belongs to the partition of its name. Reads do not need the leader's task.

use std::ops::ControlFlow;
use std::time::Duration;

use abide_rpc::proto::partition::instance_request::Kind;
use abide_rpc::proto::partition::{Empty, InstanceChanges, InstanceRequest, InstancesPosition};
use abide_state_machine::keys;
pub use abide_state_machine::proto::{Instance, Pair};
use prost::Message as _;

use crate::PartitionClient;
use crate::api::RouteError;
use crate::client::unexpected;
use crate::protocol::{Request, Response};
use crate::rows::page_of;
use crate::scan::ScanError;

impl PartitionClient {
    /// Registers an instance. Replaces the one with the same id.
    pub async fn register_instance(&self, service: &str, instance: Instance) -> Result<(), RouteError> {
        let id = instance.id.clone();
        let register = Kind::Register(instance.encode_to_vec().into());
        self.change_instance(service, &id, register).await.map(drop)
    }

    /// Extends the lease of an instance, and returns it. `None` if the instance is not registered.
    pub async fn renew_instance(&self, service: &str, id: &str) -> Result<Option<Duration>, RouteError> {
        let renew = Kind::Renew(Empty {});
        self.change_instance(service, id, renew).await
    }

    /// Removes an instance. Returns false if it is not registered.
    pub async fn remove_instance(&self, service: &str, id: &str) -> Result<bool, RouteError> {
        let remove = Kind::Remove(Empty {});
        Ok(self.change_instance(service, id, remove).await?.is_some())
    }

    /// Returns `None` if the instance is not registered, and for a heartbeat its lease.
    async fn change_instance(&self, service: &str, id: &str, kind: Kind) -> Result<Option<Duration>, RouteError> {
        let partition = self.partition_of_key(service);
        let request = Request::ChangeInstance(InstanceRequest {
            service: service.to_owned(),
            id: id.to_owned(),
            kind: Some(kind),
        });
        match self.ask(partition, request).await? {
            Response::Done => Ok(Some(Instance::USUAL_LEASE)),
            Response::Leased(lease) => Ok(Some(lease)),
            Response::NotFound => Ok(None),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Waits for changes of the instances of a service after the position `known`. If nothing changes for a while, it
    /// returns without changes.
    pub(crate) async fn follow_instances(
        &self,
        service: &str,
        known: InstancesPosition,
    ) -> Result<InstanceChanges, RouteError> {
        let partition = self.partition_of_key(service);
        let request = Request::ChangeInstance(InstanceRequest {
            service: service.to_owned(),
            id: String::new(),
            kind: Some(Kind::Follow(known)),
        });
        match self.ask(partition, request).await? {
            Response::InstanceChanges(changes) => Ok(changes),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// The instances of a service, ordered by id.
    pub async fn instances(&self, service: &str) -> Result<Vec<Instance>, ScanError> {
        let partition = self.partition_of_key(service);
        let prefix = keys::instances_of(service);
        let range = prefix.clone()..keys::prefix_end(&prefix);
        let mut found = Vec::new();
        self.for_each_row(partition, page_of(vec![range]), |row| {
            let instance = Instance::decode(row.value);
            found.push(instance.map_err(|error| ScanError::Unreadable {
                partition,
                reason: format!("an instance is damaged: {error}"),
            })?);
            Ok(ControlFlow::Continue(()))
        })
        .await?;
        Ok(found)
    }
}
