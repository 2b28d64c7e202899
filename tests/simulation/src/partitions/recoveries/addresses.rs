//! Restarts nodes at other addresses, as a scheduler of containers does. Start at [`move_some`].

use crate::control::cluster::ControlPlane;
use crate::control::hosts::HostId;
use crate::coverage;
use crate::situation::Situation;

/// Gives some of `hosts` new addresses, or each other's. Those that run are restarted. Returns the moved hosts.
///
/// The configurations keep the former addresses as long as they list the metadata server `contact`. Otherwise no node
/// could find the cluster, so the operator updates them and restarts all nodes.
pub(super) fn move_some(cluster: &mut ControlPlane, hosts: Vec<HostId>, contact: HostId) -> Vec<HostId> {
    coverage::count_fault();
    let count = 1 + cluster.random().index(hosts.len());
    let moved = cluster.random().sample(hosts, count);
    let running: Vec<HostId> = (0..cluster.count()).filter(|host| cluster.is_started(*host)).collect();
    moved.iter().filter(|host| running.contains(host)).for_each(|host| cluster.kill(*host));
    if cluster.random().chance(0.6) && moved.len() > 1 {
        swap(cluster, &moved);
    } else {
        moved.iter().for_each(|host| renew(cluster, *host));
    }
    if !cluster.is_listed(contact) {
        cluster.list_all_addresses();
        running.iter().for_each(|host| cluster.kill(*host));
    }
    if moved.contains(&contact) {
        // A process reads its configuration only at its start.
        for &host in &running {
            if cluster.is_started(host) && !cluster.was_listed_at_start(host, contact) {
                cluster.kill(host);
            }
        }
    }
    running.iter().for_each(|host| cluster.start(*host));
    moved
}

/// Lists all addresses in each configuration, and restarts the nodes that run.
pub(super) fn list_all(cluster: &mut ControlPlane) {
    cluster.list_all_addresses();
    let running: Vec<HostId> = (0..cluster.count()).filter(|host| cluster.is_started(*host)).collect();
    running.iter().for_each(|host| cluster.kill(*host));
    running.iter().for_each(|host| cluster.start(*host));
}

/// Gives each of these stopped nodes the address of the next one.
pub(super) fn swap(cluster: &mut ControlPlane, hosts: &[HostId]) {
    coverage::reach(Situation::SwappedAddresses);
    let mut addresses: Vec<String> = hosts.iter().map(|host| cluster.address(*host).to_owned()).collect();
    addresses.rotate_left(1);
    for (host, address) in hosts.iter().zip(addresses) {
        cluster.set_address(*host, address);
    }
}

/// Gives a stopped node an address that no node has had.
pub(super) fn renew(cluster: &mut ControlPlane, host: HostId) {
    let address = format!("pod-{:x}:5122", cluster.random().bits());
    cluster.set_address(host, address);
}
