//! What needs each deployment, and the removal of those that nothing needs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::time::Time;

/// How many of the latest deployments of each service stay by default.
pub const KEEP_DEFAULT: u32 = 3;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ListNeedsResponse {
    /// The oldest first.
    pub deployments: Vec<DeploymentNeeds>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentNeeds {
    pub id: String,
    pub needed_by: NeededBy,
}

/// What prevents the removal of a deployment.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NeededBy {
    /// Whether the deployment receives new invocations.
    pub traffic: bool,
    /// The unfinished invocations that have begun at the deployment.
    pub started: u64,
    /// The invocations that will begin at the deployment, because the current one lacks their handler.
    pub waiting: u64,
    /// The names of the schedules that call such a handler.
    pub schedules: Vec<String>,
    /// The ids of the subscriptions that call such a handler.
    pub subscriptions: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PrunePlan {
    /// The deployments to remove, the oldest first.
    pub deployments: Vec<UnneededDeployment>,
    pub kept: KeptDeployments,
    /// The handlers that no remaining deployment has, as `Service/handler`.
    pub lost_handlers: Vec<String>,
    /// Whether all failures were counted. Otherwise there can be more.
    pub failures_complete: bool,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct UnneededDeployment {
    pub id: String,
    /// Its URI or ARN.
    pub address: String,
    /// Whether a deployment that stays has the same address. Its processes must then keep running.
    pub address_in_use: bool,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Time,
    /// Its failed invocations that belong to an incident. They stay, but can restart only on another deployment.
    pub failures: u64,
}

/// The numbers of deployments that stay. Each one counts for the first reason that applies.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct KeptDeployments {
    pub needed: usize,
    pub standby: usize,
    /// Those among the latest of one of their services.
    pub latest: usize,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PruneResponse {
    /// The requested deployments that no longer exist.
    pub removed: Vec<String>,
    /// The requested deployments that are needed, on standby, or among the latest.
    pub kept: Vec<String>,
}
