//! Invocations that are stuck or have failed, grouped by handler and cause.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;
use crate::time::Time;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Incidents {
    /// The stuck ones, then the stranded ones, then the failed ones. Of each kind, the largest first, and behind
    /// it the others with its cause.
    pub incidents: Vec<Incident>,
    /// The number of incidents beyond the `limit`.
    pub more: usize,
    /// False if a leader is missing or still counts, if a handler has too many causes, or if the grants of the client
    /// cover only a part of a service.
    pub complete: bool,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Incident {
    /// For the parameter `incident` of a search. Null for stranded and waiting invocations, and for the further causes of a handler
    /// that has too many.
    #[schema(required = true)]
    pub id: Option<String>,
    #[schema(inline)]
    pub kind: Kind,
    pub service: String,
    pub handler: String,
    /// The first line of the failure, with `*` for ids and numbers if they differ. Null without a failure or an id.
    #[schema(required = true)]
    pub cause: Option<String>,
    /// The first line of one failure, if they differ. Its invocation may have left the incident since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub example: Option<String>,
    /// Such as `RT0007`.
    #[schema(required = true)]
    pub error_code: Option<String>,
    pub count: u64,
    pub retrying: u64,
    pub paused: u64,
    /// When the first one made its last progress, was paused or failed. For stranded invocations, when it began.
    #[schema(value_type = String, format = DateTime)]
    pub since: Time,
    /// The same for the last one.
    #[schema(value_type = String, format = DateTime)]
    pub latest: Time,
    /// Where they run, as far as that is known. The largest first.
    pub deployments: Vec<IncidentDeployment>,
    #[schema(inline, required = true)]
    pub advice: Option<Advice>,
    /// The batch operation that follows the advice.
    #[schema(inline, required = true)]
    pub action: Option<Action>,
    /// With the advice `move`, the id of the deployment that now gets the new invocations of the handler.
    #[schema(required = true)]
    pub move_to: Option<String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct IncidentDeployment {
    pub id: String,
    /// Null if the deployment was removed.
    #[schema(required = true)]
    pub address: Option<String>,
    /// The revision of the service there.
    #[schema(required = true)]
    pub revision: Option<u32>,
    /// Whether it gets the new invocations of the handler.
    pub current: bool,
    pub count: u64,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Action {
    /// `resume` or `repair`.
    pub operation: String,
    /// `keep` or `latest`.
    pub deployment: String,
    /// True if the journals may not fit that deployment. The operation `resume-checked` then replays them first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub check: bool,
}

/// The handler that is told of incidents.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct IncidentTarget {
    pub service: String,
    /// For an object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    pub handler: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct IncidentHandlerResponse {
    /// Null if none is set.
    #[schema(required = true)]
    pub target: Option<IncidentTarget>,
    /// Why its calls do not succeed.
    #[schema(required = true)]
    pub problem: Option<String>,
}

names! {
    /// Stuck invocations retry or are paused. Failed ones have completed, and were not cancelled, killed or restarted.
    /// Stranded ones are not stuck yet, but continue on a deployment that was rolled back. Waiting ones need
    /// a runner, and none is connected.
    Kind { Stuck = "stuck", Stranded = "stranded", Failed = "failed", Waiting = "waiting" }

    /// `release` means that the code or the cause has to be fixed first. `start-service` means that the deployment is
    /// unreachable. `raise-timeout` means that the abort timeout ends the attempts.
    /// `raise-keep-alive` means that the service answers no pings, as during a step that blocks.
    Advice {
        Resume = "resume",
        ResumeOnLatest = "resume-on-latest",
        Release = "release",
        StartService = "start-service",
        Restart = "restart",
        Move = "move",
        RaiseTimeout = "raise-timeout",
        RaiseKeepAlive = "raise-keep-alive",
        StartRunner = "start-runner",
    }
}
