//! The processes that have connected to the cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;
use crate::time::Time;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = RunnerNames)]
pub struct Runners {
    /// The names that are registered, or under which a runner is connected.
    pub names: Vec<Name>,
    /// False if a node has not answered, so that its runners are missing.
    pub complete: bool,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = RunnerName)]
pub struct Name {
    /// As in `connect://NAME`.
    pub name: String,
    /// The id of the deployment. Null until the name is registered.
    #[schema(required = true)]
    pub deployment: Option<String>,
    /// A runner with several tunnels is listed once for each.
    pub runners: Vec<Runner>,
    /// When a runner last left. Null if no running node has seen that.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub left_at: Option<Time>,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Runner {
    /// Chosen by the runner.
    pub id: String,
    /// The node that holds its tunnel, such as `N2`.
    pub node: String,
    /// From where it, or its proxy, has connected.
    #[schema(required = true)]
    pub address: Option<String>,
    /// The name of its token.
    pub token: String,
    #[schema(value_type = String, format = DateTime)]
    pub connected_at: Time,
    #[schema(inline)]
    pub state: State,
    /// Why it is unusable.
    #[schema(required = true)]
    pub problem: Option<String>,
    /// The most attempts that the tunnel carries at once.
    pub slots: u64,
    pub running: u64,
}

/// The runners for which an invocation waits.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = AwaitedRunners)]
pub struct Awaited {
    pub name: String,
    /// The number of runners that take attempts. If there are any, all their slots are in use.
    pub ready: usize,
    /// When a runner last left.
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub left_at: Option<Time>,
    /// Why a connected runner is unusable.
    #[schema(required = true)]
    pub problem: Option<String>,
}

names! {
    /// Only a ready runner gets attempts. A starting one has not answered its discovery yet, and a silent one answers no
    /// pings. A draining one finishes its attempts, because it or its node stops.
    State { Ready = "ready", Starting = "starting", Silent = "silent", Draining = "draining", Unusable = "unusable" }
}
