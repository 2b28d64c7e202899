//! What an invocation waits for.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::names::names;
use crate::runners::Awaited;
use crate::time::Time;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = WaitingChain)]
pub struct Chain {
    /// The invocation, the one for which it waits, and so on.
    pub links: Vec<Link>,
    /// `cause`, `deadlock`, or `cut` if there are further links.
    pub end: String,
    /// False if it awaits more than 500 invocations, so that a deadlock can be among those that were not read.
    pub complete: bool,
    /// What to do with the last link.
    #[schema(inline, required = true)]
    pub advice: Option<Advice>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = WaitingInvocation)]
pub struct Link {
    pub id: String,
    pub target: String,
    /// `key`, `queue`, `limit`, `call`, `sleep`, `schedule`, `promise`, `signal`, `step`, `run`, `retry`, `paused`,
    /// `running`, `ready` or `completed`.
    pub waits_for: String,
    /// The holder of its key, or its callee.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The invocations before it in the queue, up to 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead: Option<usize>,
    /// Why its next attempt does not start: `cluster-paused`, `queue-paused`, `rule`, `back-off`, `retry-budget`,
    /// `service`, `capacity`, `slots`, `commit` or `runner`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<String>,
    /// The pattern of the rule that holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The runners for which it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runners: Option<Awaited>,
    /// Of the promise or step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The end of its sleep, delay or back-off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
    /// When it stops waiting for the call, promise, signal or step, because it also awaits a sleep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub timeout_at: Option<Time>,
    /// Its sleep can be the timeout of an awakeable, because its SDK reports its waits only when it suspends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may_be_timeout: Option<bool>,
    /// The first line of its last failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// If that failure is a journal mismatch: the first step that differs, as far as the SDK has named it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mismatch: Option<String>,
    /// With the advice `release`: true if a rollback would return its service to an earlier deployment.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub can_roll_back: Option<bool>,
    /// The number of its failed attempts, while it is retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_attempts: Option<u32>,
    /// Whether its next attempt can be late, because many invocations of the handler fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries_limited: Option<bool>,
    /// Whether a recovery has lost the call or its result, so that the wait cannot end by itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_lost: Option<bool>,
    /// Its step has begun under an earlier leader or over an earlier tunnel. No attempt starts until the step ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<bool>,
    /// Its attempt has not reached the deployment, because its node uses all connections that it may open there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub awaits_connection: Option<bool>,
    /// It was cancelled, and its handler has not reacted yet. That needs the end of its step, or its next attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelling: Option<bool>,
    /// It was cancelled. Another cancellation by its id would interrupt its compensation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<bool>,
    /// Where it runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deployment: Option<String>,
    /// The current deployment of its service, if it is pinned to another one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latest_deployment: Option<String>,
    /// The ids of the awakeables for which it is known to wait.
    pub awakeables: Vec<String>,
    /// The actions that its state allows.
    #[schema(inline)]
    pub actions: Vec<Action>,
    /// The invocation in which it continues after its restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarted_as: Option<String>,
    /// True if it has failed, and that restart has not. Another restart would do the work twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded: Option<bool>,
    /// True if its failure was dismissed, or it was cancelled after its failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dismissed: Option<bool>,
    /// True if it is stuck or has failed, and a caller that has awaited it has ended or has stopped waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abandoned: Option<bool>,
}

names! {
    Action {
        Resume = "resume",
        ResumeOnLatest = "resume-on-latest",
        Wake = "wake",
        CompleteAwakeable = "complete-awakeable",
        Pause = "pause",
        Cancel = "cancel",
        Kill = "kill",
        Restart = "restart",
        Purge = "purge",
    }

    /// `release` means that the deployment fails and no other one is current, so that only fixed code or a rollback
    /// helps. `start-service` means that the deployment is unreachable. `raise-timeout` means that the abort timeout
    /// ends its attempts. `restart` means that it has failed, and was not cancelled, killed or restarted.
    /// `raise-keep-alive` means that the service answers no pings, as during a step that blocks.
    Advice {
        Resume = "resume",
        ResumeOnLatest = "resume-on-latest",
        Release = "release",
        StartService = "start-service",
        Wake = "wake",
        CompleteAwakeable = "complete-awakeable",
        Cancel = "cancel",
        Kill = "kill",
        ChangeRule = "change-rule",
        RaiseTimeout = "raise-timeout",
        RaiseKeepAlive = "raise-keep-alive",
        Restart = "restart",
        StartRunner = "start-runner",
    }
}
