//! The part of the schema document that stores standby, ramps and past releases.

use std::time::Duration;

use abide_types::{DeploymentId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::ramp::{Ramp, RampPlan};
use crate::traffic::{Release, ReleaseKind, Traffic};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrafficDoc {
    /// The services that are on standby, as pairs of a deployment id and a service name.
    standby: Vec<(String, String)>,
    ramps: Vec<RampDoc>,
    releases: Vec<ReleaseDoc>,
}

#[derive(Serialize, Deserialize)]
struct RampDoc {
    candidate: String,
    steps: Vec<u8>,
    step: usize,
    every_ms: u64,
    started_at_ms: u64,
    step_at_ms: u64,
    /// When the earlier stages began. Stored documents can lack this field. The invocations of all earlier stages then
    /// count for the last of these stages.
    #[serde(default)]
    earlier_at_ms: Vec<u64>,
    /// The successes that each stage needs. Stored documents can lack this field.
    #[serde(default)]
    invocations_min: u64,
}

#[derive(Serialize, Deserialize)]
struct ReleaseDoc {
    at_ms: u64,
    deployment: String,
    services: Vec<String>,
    #[serde(with = "ReleaseKindDoc")]
    kind: ReleaseKind,
    reason: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ReleaseKind", rename_all = "kebab-case")]
enum ReleaseKindDoc {
    Promoted,
    RampStarted,
    RolledBack,
}

impl TrafficDoc {
    pub(super) fn is_empty(&self) -> bool {
        self.standby.is_empty() && self.releases.is_empty()
    }
}

impl From<&Traffic> for TrafficDoc {
    fn from(traffic: &Traffic) -> Self {
        let standby = traffic.standby.iter();
        let ramps = traffic.ramps.iter().map(|(id, ramp)| RampDoc {
            candidate: id.to_string(),
            steps: ramp.plan.steps.clone(),
            step: ramp.step,
            every_ms: u64::try_from(ramp.plan.every.as_millis()).unwrap_or(u64::MAX),
            started_at_ms: ramp.started_at.0,
            step_at_ms: ramp.step_at.0,
            earlier_at_ms: ramp.earlier_at.iter().map(|at| at.0).collect(),
            invocations_min: ramp.plan.invocations_min,
        });
        let releases = traffic.releases.iter().map(|release| ReleaseDoc {
            at_ms: release.at.0,
            deployment: release.deployment.to_string(),
            services: release.services.clone(),
            kind: release.kind,
            reason: release.reason.clone(),
        });
        Self {
            standby: standby.map(|(id, name)| (id.to_string(), name.clone())).collect(),
            ramps: ramps.collect(),
            releases: releases.collect(),
        }
    }
}

impl TryFrom<TrafficDoc> for Traffic {
    /// The invalid value.
    type Error = String;

    fn try_from(doc: TrafficDoc) -> Result<Self, String> {
        let id = |text: String| text.parse::<DeploymentId>().map_err(|_| text);
        let mut traffic = Self::default();
        for (deployment, service) in doc.standby {
            traffic.standby.insert((id(deployment)?, service));
        }
        for doc in doc.ramps {
            if !Ramp::are_valid(&doc.steps) || doc.steps.len() <= doc.step {
                return Err(format!("step {} of {:?}", doc.step, doc.steps));
            }
            let ramp = Ramp {
                plan: RampPlan {
                    steps: doc.steps,
                    every: Duration::from_millis(doc.every_ms),
                    invocations_min: doc.invocations_min,
                },
                step: doc.step,
                earlier_at: doc.earlier_at_ms.into_iter().map(Timestamp).collect(),
                started_at: Timestamp(doc.started_at_ms),
                step_at: Timestamp(doc.step_at_ms),
            };
            traffic.ramps.insert(id(doc.candidate)?, ramp);
        }
        for doc in doc.releases {
            traffic.releases.push(Release {
                at: Timestamp(doc.at_ms),
                deployment: id(doc.deployment)?,
                services: doc.services,
                kind: doc.kind,
                reason: doc.reason,
            });
        }
        Ok(traffic)
    }
}
