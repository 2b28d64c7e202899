//! Uses hosts that the cluster has left out for a second cluster on the same network. Start at
//! [`ControlPlane::make_twin`].

use std::sync::Arc;

use abide_metadata::Quarantine;

use super::ControlPlane;
use crate::control::checks::Checks;
use crate::control::hosts::HostId;
use crate::control::node::DataPlane;
use crate::control::streams::Streams;

impl ControlPlane {
    /// Gives the unused host `twin` the name and the roles of `original`. What it does is reported to `checks` instead of
    /// the rules of this cluster.
    ///
    /// # Panics
    /// The host belongs to this cluster.
    pub fn make_twin(&mut self, twin: HostId, original: HostId, data_plane: Arc<dyn DataPlane>, checks: Checks) {
        assert!(twin >= self.count(), "a twin needs a host of its own");
        let original = self.nodes[original].clone();
        let program = &mut self.nodes[twin];
        program.name = original.name;
        program.roles = original.roles;
        program.location = original.location;
        program.auto_provision = false;
        program.data_plane = data_plane;
        program.checks = checks;
    }

    /// Gives `twin` a snapshot of the metadata of `original`, which may run.
    pub fn clone_metadata(&mut self, twin: HostId, original: HostId) {
        self.nodes[twin].disk.restore(self.copy_disk(original));
        *self.nodes[twin].fingerprint.lock() = *self.nodes[original].fingerprint.lock();
        *self.nodes[twin].moved_from.lock() = Some(self.nodes[original].address.clone());
    }

    /// Whether a host runs, and waits until its move is confirmed.
    pub fn waits_at_new_address(&self, host: HostId) -> bool {
        self.nodes[host].running.lock().as_ref().is_some_and(|state| state.pending_move().is_some())
    }

    /// Lets the process of a host continue as if it had been started with `accept-new-address`.
    pub fn accept_new_address(&self, host: HostId) {
        let state = self.nodes[host].running.lock().clone();
        if let Some(change) = state.as_ref().and_then(|state| state.pending_move()) {
            change.is_pending.send_replace(false);
        }
    }

    /// Lets the configurations of these hosts list only each other, from their next start on.
    pub fn list_each_other(&mut self, hosts: &[HostId]) {
        let addresses: Vec<String> = hosts.iter().map(|host| self.nodes[*host].address.clone()).collect();
        for host in hosts {
            self.nodes[*host].listed.clone_from(&addresses);
        }
    }

    /// Connections on the same links, but with addresses of their own.
    pub fn separate_streams(&self) -> Streams {
        Streams::new(self.links.clone())
    }

    /// Why the metadata server of a host keeps away from its cluster, if it runs and does.
    pub fn quarantine(&self, host: HostId) -> Option<Quarantine> {
        self.server(host)?.quarantine()
    }
}
