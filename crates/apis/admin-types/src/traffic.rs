//! Which deployments get new invocations.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;
use crate::time::Time;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Traffic {
    /// The oldest first.
    pub deployments: Vec<DeploymentTraffic>,
    /// The oldest first.
    pub releases: Vec<Release>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentTraffic {
    pub id: String,
    /// Its URI or ARN.
    pub address: String,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    #[schema(inline)]
    pub state: TrafficState,
    pub services: Vec<ServiceTraffic>,
    /// Only of a candidate.
    #[schema(required = true)]
    pub ramp: Option<RampStatus>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ServiceTraffic {
    pub name: String,
    pub revision: u32,
    /// The share of its new invocations.
    pub percent: u8,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = Ramp)]
pub struct RampStatus {
    #[schema(value_type = Vec<u32>)]
    pub steps: Vec<u8>,
    /// The share in the current stage.
    pub percent: u8,
    pub every: String,
    /// When the next stage is due; null in the last one.
    #[schema(value_type = Option<String>, required = true, format = DateTime)]
    pub next_at: Option<Time>,
    pub candidate: RampTotals,
    pub current: RampTotals,
    /// The same for each handler that was called.
    pub handlers: Vec<RampHandler>,
    /// The invocations that must succeed at the candidate in each stage.
    pub min_invocations: u64,
    /// Why the ramp cannot advance.
    #[schema(required = true)]
    pub held: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RampHandler {
    /// `Service/handler`.
    pub name: String,
    pub candidate: RampTotals,
    pub current: RampTotals,
}

/// Invocations since the ramp began.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RampTotals {
    pub attempted: u64,
    /// Those that failed at least once.
    pub failing: u64,
    pub succeeded: u64,
    /// Those that completed with an error of their handler.
    pub failed: u64,
    /// Those that were cancelled, killed or paused from outside, or that wait under a rule.
    pub interrupted: u64,
    pub unfinished: u64,
    /// The unfinished ones that take unusually long.
    pub overdue: u64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Release {
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    pub deployment: String,
    /// `registered`, `promoted`, `ramp-started` or `rolled-back`.
    pub kind: String,
    /// Why a ramp rolled back by itself.
    #[schema(required = true)]
    pub reason: Option<String>,
    /// What a ramp had seen when it promoted or rolled back by itself.
    #[schema(required = true)]
    pub evidence: Option<String>,
}

names! {
    /// `current` gets new invocations, `candidate` has a ramp, `standby` waits for a promotion or was rolled back, and
    /// `previous` is where a rollback can return to.
    TrafficState {
        Current = "current",
        Candidate = "candidate",
        Standby = "standby",
        Previous = "previous",
    }
}
