//! The *traffic* of a schema: which deployments are on standby, which have a ramp, and the history of such changes.
//!
//! Together with the revisions of services, it decides where new invocations run. The current deployment of a service
//! is the one with the highest revision that is not on standby. The candidate of a ramp is on standby, but gets the
//! share of invocations that its ramp allows.

use std::collections::{BTreeMap, BTreeSet};

use abide_types::{DeploymentId, Timestamp};

use crate::ramp::Ramp;

/// The number of releases that are remembered, besides the last one of each deployment on standby.
const RELEASES_MAX: usize = 50;

/// The traffic of all services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    /// The services of deployments that are on standby.
    pub(crate) standby: BTreeSet<(DeploymentId, String)>,
    /// The ramps, by candidate. Invariant: a service has at most one ramp.
    pub(crate) ramps: BTreeMap<DeploymentId, Ramp>,
    /// The past changes of the traffic, the oldest first.
    pub(crate) releases: Vec<Release>,
}

/// A past change of the traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// When it happened.
    pub at: Timestamp,
    /// The deployment that got or lost traffic.
    pub deployment: DeploymentId,
    /// The services of that deployment.
    pub services: Vec<String>,
    /// What happened.
    pub kind: ReleaseKind,
    /// The evidence on which a ramp promoted or rolled back. Otherwise empty.
    pub reason: String,
}

/// The kind of a [`Release`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseKind {
    /// The deployment became the current one.
    Promoted,
    /// A ramp to the deployment began.
    RampStarted,
    /// The deployment lost its traffic and went to standby.
    RolledBack,
}

impl Traffic {
    pub(crate) fn is_standby(&self, deployment: DeploymentId, service: &str) -> bool {
        self.standby.contains(&(deployment, service.to_owned()))
    }

    /// Ends the standby and the ramp of a deployment.
    pub(crate) fn activate(&mut self, deployment: DeploymentId) {
        self.standby.retain(|(id, _)| *id != deployment);
        self.ramps.remove(&deployment);
    }

    pub(crate) fn remember(&mut self, release: Release) {
        self.releases.push(release);
        let excess = self.releases.len().saturating_sub(RELEASES_MAX);
        // Keep the last release of each deployment on standby. Routing needs it to tell a deployment that was rolled
        // back from one that was never released.
        let mut kept: BTreeSet<_> = self.standby.iter().map(|(id, _)| *id).collect();
        for index in (0..self.releases.len()).rev() {
            if !kept.remove(&self.releases[index].deployment) && index < excess {
                self.releases.remove(index);
            }
        }
    }
}
