//! What `abide dev` prints. Start at [`Event`].

use std::fmt;
use std::path::PathBuf;

use abide_terminal::{duration, inline, short_duration};
use jiff::{Timestamp, tz::TimeZone};
use serde::Serialize;

use crate::local::endpoint::PATH_HINT;
use crate::local::project;
use crate::messages::is_mismatch;

/// What to do about a handler that is not deterministic.
pub(crate) const DETERMINISM_HINT: &str = "a replay must repeat the same steps with the same names and arguments; \
    get the time, random numbers and external data in a step, do not use the context inside a step, \
    and await parallel steps with the functions of the SDK, not with those of the language";
/// What to do about a handler that awaits two steps in a way that the SDK does not control.
pub(crate) const CONTEXT_HINT: &str = "the handler uses its context in two places at the same time; \
    replace `Promise.all`, `race` or `any` over steps with `RestatePromise.all`, `race` or `any`, and do not use the context inside `ctx.run`";
/// What to do about a step without a result.
pub(crate) const OPEN_STEP_HINT: &str =
    "await the step; otherwise it may never run. Ignore this for a step that has lost a race";
/// How to avoid a deadlock.
pub(crate) const DEADLOCK_HINT: &str = "a handler that holds a key cannot wait for a call that needs it; \
    send the call without waiting, or make the called handler shared";

/// Something that happened to the server, a service or a call.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
pub(crate) enum Event {
    /// The server accepts requests.
    Ready { ingress: String, admin: String, log: PathBuf },
    /// A service does not accept connections.
    ServiceDown { url: String },
    /// A service accepts connections again, with the same handlers.
    ServiceUp { url: String },
    /// The services at a URL are new or have changed.
    Registered { url: String, services: Vec<Registered> },
    /// The server did not accept the services at a URL.
    NotRegistered {
        url: String,
        error: String,
        #[serde(skip)]
        has_wrong_path: bool,
    },
    /// The command of the user has exited, and is started again after this time.
    CommandExited { command: String, code: u8, restart_ms: Option<u64> },
    /// The command of the user is started again, because this file has changed or, without one, because its service has
    /// stopped.
    Restarting { command: String, file: Option<PathBuf> },
    /// The command of the user listens on other ports than that of its service.
    OtherPort { expected: u16, ports: String },
    /// The first completed call is replayed.
    Replaying { target: String },
    /// A call started, failed or ended.
    Call(CallEvent),
}

/// A registered service.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Registered {
    pub(crate) name: String,
    pub(crate) handlers: String,
}

/// What happened to a call.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct CallEvent {
    pub(crate) id: String,
    pub(crate) target: String,
    #[serde(flatten)]
    pub(crate) change: Change,
}

/// The new state of a call.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "status", rename_all = "kebab-case")]
pub(crate) enum Change {
    Started,
    /// An attempt has failed, and another one follows.
    Retrying {
        attempts: u64,
        /// Whether the failure differs from the last one.
        #[serde(skip)]
        is_new: bool,
        /// Whether the connection to the service has failed.
        #[serde(skip)]
        is_unreachable: bool,
        failure: String,
        next_at: Option<Timestamp>,
    },
    /// The server does not try again until the call is resumed.
    Paused {
        failure: Option<String>,
    },
    /// The call waits for itself, directly or through others.
    Deadlock {
        reason: String,
        /// Whether one of the calls also waits for a timeout.
        has_timeout: bool,
    },
    /// A replay of the call has taken other steps.
    Nondeterministic {
        reason: String,
    },
    /// The handler has ended while these steps had no result.
    OpenSteps {
        steps: Vec<String>,
    },
    Succeeded {
        duration_ms: u64,
    },
    Failed {
        duration_ms: u64,
        failure: String,
    },
}

impl Event {
    /// The event as a line of text or of JSON.
    pub(crate) fn line(&self, json: bool) -> String {
        if json {
            // A type without maps always becomes JSON.
            return serde_json::to_string(self).unwrap_or_default() + "\n";
        }
        match self {
            // The first lines are a summary, not an event.
            Self::Ready { .. } => format!("{self}\n"),
            _ => {
                let now = Timestamp::now().to_zoned_datetime(TimeZone::system());
                let hint = self.hint().map(|hint| format!("          hint: {hint}\n"));
                let hint = hint.unwrap_or_default();
                format!("{}  {self}\n{hint}", now.strftime("%H:%M:%S"))
            }
        }
    }

    /// What the user can do about it.
    fn hint(&self) -> Option<String> {
        match self {
            Self::CommandExited { restart_ms: Some(_), .. } => {
                Some("see its output above; calls wait until it is back".to_owned())
            }
            Self::OtherPort { .. } => Some(
                "listen on the port in the variable PORT, or name the port, as in `abide dev PORT -- COMMAND`"
                    .to_owned(),
            ),
            Self::Restarting { file: Some(file), .. } if file.as_os_str() == project::FILE => Some(
                "the list of services is read only at the start; run `abide dev` again, \
                 or start a new service yourself and run `abide services register URL`"
                    .to_owned(),
            ),
            Self::Replaying { .. } => {
                Some("code outside of steps runs again, as after a crash; `--no-replay` turns this off".to_owned())
            }
            Self::Call(call) => call.hint(),
            _ => None,
        }
    }
}

impl CallEvent {
    fn hint(&self) -> Option<String> {
        let run = |command: &str| format!("run `abide invocations {command} {}`", self.id);
        Some(match &self.change {
            Change::Retrying { is_new: false, .. } => return None,
            Change::Retrying { failure, .. } if is_concurrent_use(failure) => CONTEXT_HINT.to_owned(),
            Change::OpenSteps { .. } => OPEN_STEP_HINT.to_owned(),
            Change::Retrying { failure, .. } if is_mismatch(failure) => {
                format!("{DETERMINISM_HINT}; if you have changed the code since the call began, {}", run("kill"))
            }
            Change::Retrying { is_unreachable: true, .. } => {
                "check that the service runs; the call continues when it answers".to_owned()
            }
            Change::Retrying { .. } => retry_hint(&self.id),
            Change::Paused { .. } => format!("{} to continue it", run("resume")),
            Change::Deadlock { .. } => format!("{DEADLOCK_HINT}; {} to end it", run("kill")),
            Change::Nondeterministic { .. } => DETERMINISM_HINT.to_owned(),
            _ => return None,
        })
    }
}

/// What to do about a call that keeps failing.
pub(crate) fn retry_hint(id: &str) -> String {
    format!("only terminal errors end a call; fix the cause and await a retry, or run `abide invocations kill {id}`")
}

/// Whether a failure is the one with which the TypeScript SDK rejects a second wait.
pub(crate) fn is_concurrent_use(failure: &str) -> bool {
    failure.contains("awaitNext already pending")
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready { ingress, admin, log } => write!(
                f,
                "Abide is ready. Press Ctrl-C to stop it.\n  \
                   ingress  {ingress}\n  \
                   admin    {admin}\n  \
                   web UI   {admin}/ui/\n  \
                   log      {}",
                log.display()
            ),
            Self::ServiceDown { url } => write!(f, "waiting for a service at {url}"),
            Self::ServiceUp { url } => write!(f, "connected to the service at {url} again"),
            Self::Registered { url, services } => {
                write!(f, "registered the services at {url}")?;
                services
                    .iter()
                    .try_for_each(|service| write!(f, "\n            {}: {}", service.name, service.handlers))
            }
            Self::NotRegistered { url, error, has_wrong_path } => {
                write!(f, "cannot register the services at {url}: {error}")?;
                if *has_wrong_path { write!(f, "\n            hint: {PATH_HINT}") } else { Ok(()) }
            }
            Self::CommandExited { command, code, restart_ms } => {
                write!(f, "`{command}` exited with code {code}")?;
                restart_ms.map_or(Ok(()), |pause| write!(f, "; starting it again in {}", duration(pause)))
            }
            Self::Restarting { command, file: Some(file) } => {
                write!(f, "{} has changed; restarting `{command}`", inline(&file.to_string_lossy()))
            }
            Self::Restarting { command, file: None } => write!(f, "the service has stopped; restarting `{command}`"),
            Self::OtherPort { expected, ports } => {
                write!(f, "the command listens on port {ports}, not on {expected}")
            }
            Self::Replaying { target } => {
                write!(f, "replaying {target} and later calls to check that they are deterministic")
            }
            Self::Call(call) => {
                let CallEvent { id, target, change } = call;
                write!(f, "{} {change}  {id}", inline(target))
            }
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started => f.write_str("started"),
            Self::Retrying { attempts, failure, next_at, .. } => {
                write!(f, "failed at attempt {attempts}: {failure}")?;
                let left = next_at.map_or(0, |at| at.as_millisecond() - Timestamp::now().as_millisecond());
                match u64::try_from(left) {
                    Ok(left @ 1000..) => write!(f, " (next attempt in {})", duration(left)),
                    _ => Ok(()),
                }
            }
            Self::Paused { failure: None } => f.write_str("paused"),
            Self::Paused { failure: Some(failure) } => write!(f, "paused after the failure: {failure}"),
            Self::Deadlock { reason, .. } => write!(f, "is stuck: {reason}"),
            Self::Nondeterministic { reason } => write!(f, "is not deterministic: {reason}"),
            Self::OpenSteps { steps } => {
                let steps: Vec<_> = steps.iter().map(|step| format!("'{}'", inline(step))).collect();
                write!(f, "has ended without waiting for the step {}", steps.join(", "))
            }
            Self::Succeeded { duration_ms } => {
                write!(f, "succeeded in {}", short_duration(*duration_ms))
            }
            Self::Failed { duration_ms, failure } => {
                write!(f, "failed after {}: {failure}", short_duration(*duration_ms))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_one_json_object_per_line() {
        let event = Event::Call(CallEvent {
            id: "inv_1".to_owned(),
            target: "Greeter/greet".to_owned(),
            change: Change::Succeeded { duration_ms: 12 },
        });
        assert_eq!(
            event.line(true),
            "{\"event\":\"call\",\"id\":\"inv_1\",\"target\":\"Greeter/greet\",\"status\":\"succeeded\",\"duration_ms\":12}\n"
        );
        assert!(event.line(false).ends_with("  Greeter/greet succeeded in 12 ms  inv_1\n"));
    }
}
