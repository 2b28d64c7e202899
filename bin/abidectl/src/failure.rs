//! Errors of commands, with their hints and exit codes.
//!
//! Start at [`Failure`]. [`Failure::of`] converts the errors of nodes.
//! [`crate::output::report`] prints an error.

use std::io;
use std::path::PathBuf;

use tonic::Code;

/// The gRPC header with the hint of a node.
const HINT: &str = "abide-hint";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("invalid address '{address}': {detail}")]
    Address { address: String, detail: String },
    #[error("cannot create a connect key: {reason}")]
    ConnectKey { reason: &'static str, hint: &'static str },
    #[error("cannot connect to a node: {}", .tried.join("; "))]
    Unreachable { tried: Vec<String> },
    #[error("the node at {address} has not joined a cluster: {detail}")]
    NotJoined { address: String, detail: String },
    #[error("the node at {address} is not ready: {reason}")]
    NotReady { address: String, reason: String },
    #[error("request to {address} failed: {detail}")]
    Refused { address: String, detail: String },
    #[error("invalid invocation id '{text}'")]
    InvocationId { text: String },
    #[error("partition {partition} does not exist")]
    NoPartition { partition: u32, count: u32 },
    #[error("document '{key}' does not exist")]
    NoDocument { key: String },
    #[error("the cluster already exists (fingerprint {fingerprint:016x})")]
    AlreadyProvisioned { fingerprint: u64 },
    /// A node rejected a change.
    #[error("{detail}")]
    Operation { detail: String, hint: String, misused: bool },
    #[error("invalid JSON in the {what}: {detail}")]
    NotJson { what: &'static str, detail: String },
    #[error("cannot apply the patch to '{key}': {source}")]
    Patch { key: String, source: json_patch::PatchError },
    #[error("no changes specified")]
    NoChange { hint: &'static str },
    #[error("cannot {action} {}: {source}", path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    #[error(transparent)]
    Tokens(#[from] abide_access::TokensError),
    #[error("cannot create the certificate: {0}")]
    Certificate(rcgen::Error),
    #[error("invalid certificates: {0}")]
    Certificates(abide_tls::CertificateError),
    #[error("cannot read stdin: {0}")]
    Input(io::Error),
    #[error("timed out after {seconds} s; still in progress: {left}")]
    TimedOut { seconds: u64, left: String },
    #[error("aborted: the confirmation did not match")]
    ConfirmationMismatch,
    #[error("cannot recover: no available metadata server has data of a cluster")]
    NoMetadata,
    #[error("the recovery is not complete: {what}")]
    RecoveryPending { what: String, hint: &'static str },
    #[error("{name} skips the recovery: a majority of the metadata servers has returned")]
    RecoverySkipped { name: String },
    #[error("aborted: not confirmed")]
    NotConfirmed,
    #[error("cannot write to stdout: {0}")]
    Output(io::Error),
    /// The command succeeded, but its output shows problems.
    #[error("{text}")]
    Problems { text: String },
}

impl Failure {
    /// Converts an error of a node.
    pub(crate) fn of(address: &str, status: &tonic::Status) -> Self {
        let address = address.to_owned();
        let detail = status.message().to_owned();
        if let Some(hint) = status.metadata().get(HINT) {
            return Self::Operation {
                detail,
                hint: hint.to_str().unwrap_or_default().to_owned(),
                misused: status.code() == Code::InvalidArgument,
            };
        }
        match status.code() {
            Code::FailedPrecondition => Self::NotJoined { address, detail },
            // Without a source, the status came from the node, not from the connection.
            Code::Unavailable if std::error::Error::source(status).is_none() => Self::Refused { address, detail },
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => {
                Self::Unreachable { tried: vec![format!("{address}: {detail}")] }
            }
            Code::Unimplemented => Self::Refused {
                address,
                detail: "unknown command; check that this is an Abide node of the same version".to_owned(),
            },
            _ => Self::Refused { address, detail },
        }
    }

    /// How to solve the problem.
    pub(crate) fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Address { .. } => "use http://HOST:PORT of a node port",
            Self::Unreachable { .. } => "set `--address` or ABIDECTL_ADDRESS to a node port; the default port is 5122",
            Self::NotJoined { .. } => {
                "run `abidectl provision` to create a cluster; to join an existing one, start its nodes with this \
                 one in their `metadata-client.addresses`; if their disks are lost, run `abidectl recover`"
            }
            Self::NotReady { .. } => "run `abidectl status` to see the problems of the cluster",
            Self::InvocationId { .. } => "copy the complete id, which starts with inv_",
            Self::NoPartition { count, .. } => {
                return Some(format!("run `abidectl partitions list` to see the {count} partitions"));
            }
            Self::NoDocument { .. } => "run `abidectl metadata get` to list all keys",
            Self::AlreadyProvisioned { .. } => "run `abidectl status` to see it",
            Self::ConnectKey { hint, .. } => hint,
            Self::Operation { hint, .. } => hint,
            Self::NotJson { .. } => "quote the JSON for the shell, or use `-` to read it from stdin",
            Self::Patch { key, .. } => {
                return Some(format!("run `abidectl metadata get {key}` to see the document"));
            }
            Self::NoChange { hint } => hint,
            Self::TimedOut { .. } => "run the same command again to continue waiting",
            Self::RecoveryPending { hint, .. } => hint,
            Self::RecoverySkipped { name } => {
                return Some(format!("start {name} again unless a supervisor does so, then run `abidectl status`"));
            }
            Self::NoMetadata => {
                "start a metadata server that still has its disk. If none is left, restore a backup to empty nodes, \
                 as docs/operate/backup.md describes"
            }
            Self::NotConfirmed => "use `--yes` to skip the confirmation",
            Self::ConfirmationMismatch
            | Self::Refused { .. }
            | Self::File { .. }
            | Self::Tokens(_)
            | Self::Certificate(_)
            | Self::Certificates(_)
            | Self::Output(_)
            | Self::Input(_)
            | Self::Problems { .. } => return None,
        };
        Some(hint.to_owned())
    }

    /// The exit code of the program.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Address { .. }
            | Self::InvocationId { .. }
            | Self::NotJson { .. }
            | Self::NoChange { .. }
            | Self::Operation { misused: true, .. } => 2,
            Self::Unreachable { .. }
            | Self::ConnectKey { .. }
            | Self::NotJoined { .. }
            | Self::NotReady { .. }
            | Self::Refused { .. }
            | Self::NoPartition { .. }
            | Self::NoDocument { .. }
            | Self::AlreadyProvisioned { .. }
            | Self::NotConfirmed
            | Self::Operation { misused: false, .. }
            | Self::Patch { .. }
            | Self::Input(_)
            | Self::File { .. }
            | Self::Tokens(_)
            | Self::Certificate(_)
            | Self::Certificates(_)
            | Self::TimedOut { .. }
            | Self::ConfirmationMismatch
            | Self::NoMetadata
            | Self::RecoveryPending { .. }
            | Self::RecoverySkipped { .. }
            | Self::Problems { .. }
            | Self::Output(_) => 1,
        }
    }
}
