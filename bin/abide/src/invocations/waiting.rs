//! Finds out what an invocation waits for.
//!
//! Follows the chain from the invocation to the holder of its key, the invocation that it has called, and so on.
//! Start at [`explain`]. Every query looks up an id or a key, so that it reads one partition.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use super::details::{Invocation, first_line, missing};
use super::journal::{self, End, Outcome, Step};
use crate::failure::Failure;
use crate::server::{Server, quote};

/// The longest chain that is followed.
const MAX_LINKS: usize = 10;
/// The most invocations in a queue that are read.
const MAX_QUEUE: usize = 101;

/// Invocations that wait for each other.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) links: Vec<Link>,
    pub(super) end: ChainEnd,
}

/// Why a chain ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChainEnd {
    /// The last invocation waits for no other one.
    Cause,
    /// The last invocation waits for an earlier one.
    Deadlock,
    /// The chain is longer than [`MAX_LINKS`].
    Cut,
}

/// An invocation and what it waits for.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) id: String,
    pub(super) target: String,
    pub(super) cause: Cause,
}

/// What an invocation waits for.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cause {
    /// Another invocation holds its key.
    Holder {
        key: String,
        next: String,
    },
    /// Others wait for the same key.
    Queue {
        key: String,
        ahead: usize,
    },
    /// A limit of the rule for `pattern`, or a free slot.
    Limit {
        pattern: Option<String>,
    },
    /// The result of another invocation.
    Callee {
        next: String,
    },
    /// The end of a sleep.
    Sleep {
        until: Option<Timestamp>,
    },
    /// Its start.
    Scheduled {
        until: Option<Timestamp>,
    },
    /// A promise of a workflow.
    Promise {
        name: String,
    },
    /// An awakeable or a signal.
    Signal,
    /// The result of another command.
    Step {
        name: String,
    },
    /// The end of the code in a `run`.
    Working {
        name: String,
    },
    /// The next attempt after a failure.
    Retry {
        until: Option<Timestamp>,
        failure: String,
        /// Whether it can be late, because many invocations of the handler fail.
        is_limited: bool,
    },
    Paused {
        failure: Option<String>,
    },
    Running,
    Ready,
    Completed,
}

impl Cause {
    /// The invocation that has to end first.
    pub(super) fn next(&self) -> Option<&str> {
        match self {
            Self::Holder { next, .. } | Self::Callee { next } => Some(next),
            _ => None,
        }
    }

    /// The last failure of an invocation that tries again, or does not.
    pub(super) fn failure(&self) -> Option<&str> {
        match self {
            Self::Retry { failure, .. } => Some(failure),
            Self::Paused { failure } => failure.as_deref(),
            _ => None,
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Holder { .. } => "key",
            Self::Queue { .. } => "queue",
            Self::Limit { .. } => "limit",
            Self::Callee { .. } => "call",
            Self::Sleep { .. } => "sleep",
            Self::Scheduled { .. } => "schedule",
            Self::Promise { .. } => "promise",
            Self::Signal => "signal",
            Self::Step { .. } => "step",
            Self::Working { .. } => "run",
            Self::Retry { .. } => "retry",
            Self::Paused { .. } => "paused",
            Self::Running => "running",
            Self::Ready => "ready",
            Self::Completed => "completed",
        }
    }
}

impl Link {
    /// The link for `--json`.
    pub(super) fn to_json(&self) -> Value {
        let mut object = json!({
            "id": self.id,
            "target": self.target,
            "waits_for": self.cause.name(),
        });
        let mut set = |field: &str, value: Option<String>| {
            if let Some(value) = value {
                object[field] = Value::String(value);
            }
        };
        set("next", self.cause.next().map(str::to_owned));
        set("failure", self.cause.failure().map(str::to_owned));
        match &self.cause {
            Cause::Holder { key, .. } | Cause::Queue { key, .. } => set("key", Some(key.clone())),
            Cause::Limit { pattern } => set("rule", pattern.clone()),
            Cause::Promise { name } | Cause::Step { name } | Cause::Working { name } => {
                set("name", Some(name.clone()));
            }
            Cause::Sleep { until } | Cause::Scheduled { until } | Cause::Retry { until, .. } => {
                set("until", until.map(|until| until.to_string()));
            }
            _ => {}
        }
        if let Cause::Retry { is_limited, .. } = self.cause {
            object["retries_limited"] = Value::Bool(is_limited);
        }
        object
    }
}

/// Follows what an invocation waits for.
pub(super) async fn explain(server: &Server, id: &str) -> Result<Chain, Failure> {
    let mut links: Vec<Link> = Vec::new();
    let mut next = id.to_owned();
    let end = loop {
        let Some(invocation) = Invocation::find(server, &next).await? else {
            if links.is_empty() {
                return Err(missing(id));
            }
            // It has ended since the last query.
            break ChainEnd::Cause;
        };
        let cause = cause(server, &invocation).await?;
        let after = cause.next().map(str::to_owned);
        links.push(Link {
            id: invocation.id,
            target: invocation.target,
            cause,
        });
        let Some(after) = after else {
            break ChainEnd::Cause;
        };
        if links.iter().any(|link| link.id == after) {
            break ChainEnd::Deadlock;
        }
        if links.len() == MAX_LINKS {
            break ChainEnd::Cut;
        }
        next = after;
    };
    Ok(Chain { links, end })
}

async fn cause(server: &Server, invocation: &Invocation) -> Result<Cause, Failure> {
    let failure = || {
        let failure = invocation.last_failure.as_deref();
        failure.map(|failure| first_line(failure).to_owned())
    };
    Ok(match invocation.status.as_str() {
        "pending" | "ready" if invocation.waits_for_rule.is_some() => Cause::Limit {
            pattern: invocation.waits_for_rule.clone(),
        },
        "pending" if invocation.scope.is_some() => Cause::Limit { pattern: None },
        "pending" => queued(server, invocation).await?,
        "scheduled" => Cause::Scheduled {
            until: invocation.scheduled_start_at,
        },
        "ready" => Cause::Ready,
        "backing-off" => Cause::Retry {
            until: invocation.next_retry_at,
            failure: failure().unwrap_or_default(),
            is_limited: invocation.retries_limited == Some(true),
        },
        "paused" => Cause::Paused { failure: failure() },
        "completed" => Cause::Completed,
        "suspended" => suspended(server, invocation).await?,
        _ => running(server, invocation).await?,
    })
}

async fn queued(server: &Server, invocation: &Invocation) -> Result<Cause, Failure> {
    #[derive(Deserialize)]
    struct Holder {
        invocation_id: Option<String>,
    }
    #[derive(Deserialize)]
    struct Waiting {
        id: String,
    }
    let key = invocation.target_service_key.clone().unwrap_or_default();
    let object = format!(
        "service_name = {} and service_key = {}",
        quote(&invocation.target_service_name),
        quote(&key)
    );
    let query = format!("select invocation_id from sys_keyed_service_status where {object}");
    let holders: Vec<Holder> = server.rows(&query).await?;
    let holder = holders.into_iter().find_map(|row| row.invocation_id);
    if let Some(next) = holder.filter(|holder| *holder != invocation.id) {
        return Ok(Cause::Holder { key, next });
    }
    let query = format!(
        "select id, sequence_number from sys_inbox where {object} order by sequence_number limit {MAX_QUEUE}"
    );
    let queue: Vec<Waiting> = server.rows(&query).await?;
    let ahead = queue.iter().position(|row| row.id == invocation.id);
    Ok(Cause::Queue {
        key,
        ahead: ahead.unwrap_or(0),
    })
}

async fn suspended(server: &Server, invocation: &Invocation) -> Result<Cause, Failure> {
    let awaited = completions(invocation.suspended_waiting_future_json.as_deref());
    let journal = journal::load(server, &invocation.id, End::Last).await?;
    let open = journal.steps.iter().filter(|step| {
        step.outcome == Outcome::Open && step.completion.is_some_and(|id| awaited.contains(&id))
    });
    match decisive(open) {
        Some(step) => of_step(server, &invocation.id, step).await,
        None => Ok(Cause::Signal),
    }
}

/// A handler that waits stays connected until its inactivity timeout.
async fn running(server: &Server, invocation: &Invocation) -> Result<Cause, Failure> {
    let journal = journal::load(server, &invocation.id, End::Last).await?;
    let open = journal
        .steps
        .iter()
        .filter(|step| step.outcome == Outcome::Open);
    if let Some(run) = open.clone().find(|step| step.kind == "Run") {
        return Ok(match run.name.is_empty() {
            true => Cause::Running,
            false => Cause::Working {
                name: run.name.clone(),
            },
        });
    }
    match decisive(open) {
        Some(step) => of_step(server, &invocation.id, step).await,
        None => Ok(Cause::Running),
    }
}

/// The step that most likely holds up the handler: a sleep beside another step is its timeout.
fn decisive<'a>(mut open: impl Iterator<Item = &'a Step> + Clone) -> Option<&'a Step> {
    let first = open.clone().next();
    open.find(|step| step.kind != "Sleep").or(first)
}

async fn of_step(server: &Server, id: &str, step: &Step) -> Result<Cause, Failure> {
    let name = match step.name.is_empty() {
        true => step.kind.clone(),
        false => step.name.clone(),
    };
    Ok(match step.kind.as_str() {
        "Sleep" => Cause::Sleep {
            until: (step.wake_up).and_then(|at| Timestamp::from_millisecond(at).ok()),
        },
        "GetPromise" => Cause::Promise { name },
        "Call" | "AttachInvocation" => match journal::callee(server, id, step).await? {
            Some(next) => Cause::Callee { next },
            None => Cause::Step { name },
        },
        _ => Cause::Step { name },
    })
}

/// The completion ids in a tree of futures, at any depth.
fn completions(json: Option<&str>) -> Vec<u64> {
    fn collect(value: &Value, found: &mut Vec<u64>) {
        match value {
            Value::Object(members) => {
                found.extend(members.get("CompletionId").and_then(Value::as_u64));
                members.values().for_each(|value| collect(value, found));
            }
            Value::Array(values) => values.iter().for_each(|value| collect(value, found)),
            _ => {}
        }
    }
    let mut found = Vec::new();
    if let Some(json) = json
        && let Ok(value) = serde_json::from_str(json)
    {
        collect(&value, &mut found);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_are_found_at_any_depth() {
        let json =
            r#"{"FirstCompleted":[{"Single":{"CompletionId":3}},{"All":[{"CompletionId":5}]}]}"#;
        assert_eq!(completions(Some(json)), [3, 5]);
        assert!(completions(None).is_empty());
        assert!(completions(Some("not JSON")).is_empty());
    }
}
