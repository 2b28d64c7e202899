//! The nodes, roles, zones, replication and replacement delay of one seed.

use std::time::Duration;

use abide_types::Role;

use crate::control::hosts::HostId;
use crate::control::node::ALL_ROLES;
use crate::partitions::settings::Settings;
use crate::random::Random;

const METADATA_ROLES: &[Role] = &[Role::MetadataServer];
const STORAGE_ROLES: &[Role] = &[Role::LogServer, Role::Worker];

/// A cluster before its outage.
#[derive(Debug)]
pub(super) struct Shape {
    /// The roles of each host.
    pub(super) roles: Vec<&'static [Role]>,
    /// The number of nodes that create the cluster. The others join just before the outage.
    pub(super) founders: usize,
    pub(super) replicas: usize,
    /// `None` selects a majority.
    pub(super) write_quorum: Option<usize>,
    pub(super) replacement_delay: Duration,
}

impl Shape {
    pub(super) fn new(seed: u64) -> Self {
        let random = Random::new(seed, "shape");
        let nodes = random.one_of([1, 2, 3, 3, 4, 4, 5, 5, 6, 6, 6, 7, 8, 9]);
        let separate = Some(random.one_of([0, 0, 1, 1, 3])).filter(|count| *count < nodes).unwrap_or(0);
        let mut roles = vec![METADATA_ROLES; separate];
        roles.resize(nodes, if separate == 0 { ALL_ROLES } else { STORAGE_ROLES });
        let newcomers = random.one_of([0, 0, 0, 1, 3]).min((nodes - separate) / 2);
        let founders = nodes - newcomers;
        let replicas = random.one_of([1, 2, 3, 3, 3, 4, 5]).min(founders - separate);
        let write_quorum = random.chance(0.3).then(|| 1 + random.index(replicas));
        let replacement_delay = Duration::from_secs(random.one_of([1, 1, 2, 5]));
        Self { roles, founders, replicas, write_quorum, replacement_delay }
    }

    pub(super) fn settings(&self, seed: u64) -> Settings {
        let random = Random::new(seed, "zones");
        let mut settings = Settings::operated(seed, self.founders, false);
        settings.nodes = self.roles.len();
        settings.roles.clone_from(&self.roles);
        settings.replacement_delay = Some(self.replacement_delay);
        settings.locations.clear();
        if random.chance(0.4) {
            settings.locations.resize_with(settings.nodes, || random.one_of(["eu.a", "eu.b", "us.a"]));
        }
        settings
    }

    /// The number of disks that must store each record.
    pub(super) fn quorum(&self) -> usize {
        self.write_quorum.unwrap_or(self.replicas / 2 + 1)
    }

    /// The hosts with the role `metadata-server`.
    pub(super) fn metadata_servers(&self) -> Vec<HostId> {
        (0..self.roles.len()).filter(|host| self.roles[*host].contains(&Role::MetadataServer)).collect()
    }

    /// The founders that can have replicas.
    pub(super) fn workers(&self) -> Vec<HostId> {
        (0..self.founders).filter(|host| self.roles[*host].contains(&Role::Worker)).collect()
    }

    /// The roles of a node whose configuration has lost those for storage.
    pub(super) fn wrong_roles(&self, host: HostId) -> &'static [Role] {
        if self.roles[host].contains(&Role::MetadataServer) { METADATA_ROLES } else { &[Role::HttpIngress] }
    }
}
