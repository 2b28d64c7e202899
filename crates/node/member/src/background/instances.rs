//! Tells the invoker which instances of services are registered, and how far away they are.

use std::net::{IpAddr, SocketAddr};

use abide_invoker::{Instance, InstanceSource};
use abide_partition_client::PartitionClient;
use abide_partition_client::instance_directory::InstanceDirectory;
use abide_partition_client::instances::Instance as Registered;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};

/// The instances, as seen from this node.
pub(crate) struct RegisteredInstances {
    directory: InstanceDirectory,
    location: Location,
}

/// Where this node is. Both parts can be empty.
#[derive(Debug, Clone)]
struct Location {
    region: String,
    zone: String,
}

impl RegisteredInstances {
    /// `location` has the format of the configuration: `region` or `region.zone`.
    pub(crate) fn new(partitions: PartitionClient, location: &str) -> Self {
        Self { directory: InstanceDirectory::new(partitions), location: Location::new(location) }
    }
}

impl InstanceSource for RegisteredInstances {
    fn follow(&self, service: &str) -> BoxStream<'static, Vec<Instance>> {
        let subscription = self.directory.subscribe(service);
        let state = (subscription, self.location.clone());
        stream::unfold(state, |(mut subscription, location)| async move {
            subscription.next().await;
            let list = subscription.list();
            let instances = list.instances.iter();
            let instances = instances.filter_map(|instance| location.see(instance));
            let instances: Vec<_> = instances.collect();
            Some((instances, (subscription, location)))
        })
        .boxed()
    }
}

impl Location {
    fn new(text: &str) -> Self {
        let (region, zone) = text.split_once('.').unwrap_or((text, ""));
        Self { region: region.to_owned(), zone: zone.to_owned() }
    }

    /// `None` if the address is invalid, which the ingress does not accept.
    fn see(&self, instance: &Registered) -> Option<Instance> {
        let ip: IpAddr = instance.ip.parse().ok()?;
        let port = u16::try_from(instance.port).ok()?;
        Some(Instance {
            id: instance.id.clone(),
            address: SocketAddr::new(ip, port),
            distance: self.distance(&instance.region, &instance.zone),
        })
    }

    /// 0 in the same zone, 1 in the same region, else 2. An instance can have a zone without a region.
    fn distance(&self, region: &str, zone: &str) -> u8 {
        let is_same_region = region == self.region;
        let is_same_zone = !zone.is_empty() && zone == self.zone;
        match (is_same_zone, is_same_region) {
            (true, _) if is_same_region || region.is_empty() => 0,
            (_, true) if !region.is_empty() => 1,
            _ => 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_in_the_same_zone_are_the_nearest() {
        let distances = |location: &str| {
            let node = Location::new(location);
            let places = [("eu", "a"), ("", "a"), ("eu", "b"), ("us", "a"), ("", "")];
            places.map(|(region, zone)| node.distance(region, zone))
        };
        assert_eq!(distances("eu.a"), [0, 0, 1, 2, 2]);
        assert_eq!(distances("eu"), [1, 2, 1, 2, 2]);
        assert_eq!(distances(""), [2, 2, 2, 2, 2]);
    }
}
