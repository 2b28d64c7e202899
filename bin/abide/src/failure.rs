//! Errors of commands, with their hints and exit codes. Start at [`Failure`].

use std::fmt;
use std::io;

use abide_admin_types::error::ErrorCode;
use abide_terminal::Answer;

use crate::cli::{ADMIN_VARIABLE, AUTHORITY_VARIABLE, INGRESS_VARIABLE, TOKEN_VARIABLE};

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The command line is wrong in a way that its parser does not notice.
    #[error("{message}")]
    Usage { message: String, hint: String },
    #[error("cannot connect to the {api} at {url}: {cause}")]
    Unreachable { api: Api, url: String, cause: String },
    #[error("{0}")]
    Rejected(Box<Rejection>),
    #[error("invalid response from {url}: {detail}")]
    Response { url: String, detail: String },
    #[error("the query failed after its first rows: {error}")]
    Incomplete { error: String },
    #[error("{what} does not exist")]
    NotFound { what: String, hint: String },
    /// Each failure was reported when it happened. `done` is the output for the others.
    #[error("{failed} of {total} {what} did not change")]
    Partial { done: String, what: &'static str, failed: usize, total: usize },
    /// The command has worked, and its answer is no.
    #[error("{message}")]
    Negative { message: String, hint: Option<String> },
    #[error("a handler has changed the state of {object} at the same time")]
    Conflict { object: String },
    #[error("aborted: not confirmed")]
    NotConfirmed,
    #[error("cannot find the program abide-server")]
    NoServer,
    #[error("abide-server exited with {status}\n{log}")]
    ServerExited { status: String, log: String },
    #[error("cannot {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("cannot read stdin: {0}")]
    Input(io::Error),
    #[error("cannot write to stdout: {0}")]
    Output(io::Error),
}

/// An HTTP API of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Api {
    Admin,
    Ingress,
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Admin => "admin API",
            Self::Ingress => "ingress",
        })
    }
}

/// A response with an error status.
#[derive(Debug, Default)]
pub(crate) struct Rejection {
    pub(crate) status: u16,
    /// The ingress, proxies and Restate send none.
    pub(crate) code: Option<ErrorCode>,
    pub(crate) message: String,
    /// Whether the handler ended with this error.
    pub(crate) from_handler: bool,
    /// The invocation that the request has started.
    pub(crate) invocation: Option<String>,
    pub(crate) hint: Option<String>,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.from_handler {
            write!(f, "the handler failed with status {}: ", self.status)?;
        }
        f.write_str(&self.message)
    }
}

impl Failure {
    /// Turns an I/O error into `cannot {what}: …`.
    pub(crate) fn cannot(what: &str) -> impl FnOnce(io::Error) -> Self + use<> {
        let what = what.to_owned();
        |source| Self::Io { what, source }
    }

    /// Adds a hint to a response with this status.
    pub(crate) fn advise(mut self, status: u16, hint: impl Into<String>) -> Self {
        if let Self::Rejected(rejection) = &mut self
            && rejection.status == status
            && rejection.hint.is_none()
        {
            rejection.hint = Some(hint.into());
        }
        self
    }

    /// Whether the server responded with this status.
    pub(crate) fn has_status(&self, status: u16) -> bool {
        matches!(self, Self::Rejected(rejection) if rejection.status == status)
    }

    /// Whether the admin API responded with this code.
    pub(crate) fn has_code(&self, code: ErrorCode) -> bool {
        matches!(self, Self::Rejected(rejection) if rejection.code == Some(code))
    }

    /// Whether the message is the failure of a user's handler.
    pub(crate) fn is_from_handler(&self) -> bool {
        matches!(self, Self::Rejected(rejection) if rejection.from_handler)
    }

    /// Whether a discovery has failed because the service speaks only HTTP/1.1.
    pub(crate) fn lacks_http_2(&self) -> bool {
        self.has_code(ErrorCode::EndpointHttp1Only)
    }

    /// How to solve the problem.
    pub(crate) fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Usage { hint, .. } | Self::NotFound { hint, .. } => hint.clone(),
            Self::Unreachable { cause, .. } if cause.contains("certificate") => format!(
                "set `--cacert` or {AUTHORITY_VARIABLE} to the authority of the cluster, \
                 and use a host name of its certificate"
            ),
            Self::Unreachable { api, .. } => {
                let (option, variable) = match api {
                    Api::Admin => ("--admin", ADMIN_VARIABLE),
                    Api::Ingress => ("--ingress", INGRESS_VARIABLE),
                };
                format!("run `abide dev` to start a server, or set `{option}` or {variable}")
            }
            Self::Rejected(rejection) => match (&rejection.hint, rejection.status) {
                (Some(hint), _) => hint.clone(),
                (None, 429 | 503) if !rejection.from_handler => {
                    "try again in a moment; `abidectl status` shows the problems of the cluster".to_owned()
                }
                (None, _) if self.has_code(ErrorCode::UnknownRoute) => {
                    "upgrade the node, or use the `abide` of its version".to_owned()
                }
                (None, 401) if !rejection.from_handler => {
                    format!("set `--token` or {TOKEN_VARIABLE} to a valid access token")
                }
                _ => return None,
            },
            Self::Negative { hint, .. } => return hint.clone(),
            Self::Conflict { .. } => "run `abide state get` to see the current state, then try again".to_owned(),
            Self::NotConfirmed => "use `--yes` to skip the confirmation".to_owned(),
            Self::NoServer => "set ABIDE_BIN to the folder that contains it, or add the folder to the PATH".to_owned(),
            Self::Incomplete { .. } => "add a `limit` or a condition to the query".to_owned(),
            Self::Response { .. }
            | Self::Partial { .. }
            | Self::ServerExited { .. }
            | Self::Io { .. }
            | Self::Input(_)
            | Self::Output(_) => return None,
        };
        Some(hint)
    }

    /// The exit code of the program.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Usage { .. } => 2,
            _ => 1,
        }
    }
}

/// Prints the plan and asks for confirmation, unless `yes` is set.
pub(crate) fn confirm(plan: &[String], yes: bool) -> Result<(), Failure> {
    let is_confirmed = abide_terminal::confirm(plan, &Answer::Yes, yes);
    is_confirmed.then_some(()).ok_or(Failure::NotConfirmed)
}
