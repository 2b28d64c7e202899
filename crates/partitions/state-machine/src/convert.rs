//! Conversions between the types of `types` and the stored messages. Unknown values of a stored
//! enum are read as its default.

use abide_service_protocol::{Failure, NotificationResult, Outcome};
use abide_types::{ConcurrencyScope, HandlerKind, InvocationTarget, RunTag, ServiceKind};
use bytes::Bytes;

use crate::proto;

impl From<ServiceKind> for proto::ServiceKind {
    fn from(kind: ServiceKind) -> Self {
        match kind {
            ServiceKind::Service => Self::Service,
            ServiceKind::VirtualObject => Self::VirtualObject,
            ServiceKind::Workflow => Self::Workflow,
        }
    }
}

impl From<&InvocationTarget> for proto::Target {
    fn from(target: &InvocationTarget) -> Self {
        Self {
            service: target.service.clone(),
            key: target.key.clone(),
            handler: target.handler.clone(),
            service_kind: proto::ServiceKind::from(target.service_kind) as i32,
            handler_kind: match target.handler_kind {
                HandlerKind::Plain => proto::HandlerKind::Plain,
                HandlerKind::Exclusive => proto::HandlerKind::Exclusive,
                HandlerKind::Shared => proto::HandlerKind::Shared,
                HandlerKind::Workflow => proto::HandlerKind::Run,
            } as i32,
        }
    }
}

impl From<&proto::Target> for InvocationTarget {
    fn from(target: &proto::Target) -> Self {
        Self {
            service: target.service.clone(),
            key: target.key.clone(),
            handler: target.handler.clone(),
            service_kind: match target.service_kind() {
                proto::ServiceKind::Service => ServiceKind::Service,
                proto::ServiceKind::VirtualObject => ServiceKind::VirtualObject,
                proto::ServiceKind::Workflow => ServiceKind::Workflow,
            },
            handler_kind: match target.handler_kind() {
                proto::HandlerKind::Plain => HandlerKind::Plain,
                proto::HandlerKind::Exclusive => HandlerKind::Exclusive,
                proto::HandlerKind::Shared => HandlerKind::Shared,
                proto::HandlerKind::Run => HandlerKind::Workflow,
            },
        }
    }
}

impl From<ConcurrencyScope> for proto::ConcurrencyScope {
    fn from(concurrency_scope: ConcurrencyScope) -> Self {
        Self { scope: concurrency_scope.scope, limit_key: concurrency_scope.limit_key }
    }
}

impl From<proto::ConcurrencyScope> for ConcurrencyScope {
    fn from(concurrency_scope: proto::ConcurrencyScope) -> Self {
        Self { scope: concurrency_scope.scope, limit_key: concurrency_scope.limit_key }
    }
}

impl proto::command::Kind {
    /// A command that changes no row. A leader proposes it when it needs a new committed record, for example to prove
    /// that it still leads before it answers a read.
    pub fn no_op() -> Self {
        Self::Cleanup(proto::Cleanup::default())
    }
}

impl proto::Target {
    /// The service and the handler, as `service/handler`.
    pub fn name(&self) -> String {
        [&*self.service, &*self.handler].join("/")
    }
}

impl proto::Outcome {
    /// A failure with the given code and message.
    pub fn failed(code: u32, message: &str) -> Self {
        Self {
            outcome: Some(proto::outcome::Outcome::Failure(proto::Failure {
                code,
                message: message.to_owned(),
                ..Default::default()
            })),
        }
    }

    /// Replaces the value of a success by an empty one.
    pub(crate) fn without_value(self) -> Self {
        use proto::outcome::Outcome;
        Self {
            outcome: self.outcome.map(|outcome| match outcome {
                Outcome::Success(_) => Outcome::Success(Bytes::new()),
                failure @ Outcome::Failure(_) => failure,
            }),
        }
    }
}

/// Converts a stored outcome. An outcome without content becomes an empty value.
pub fn outcome_from_stored(outcome: proto::Outcome) -> Outcome {
    match outcome.outcome {
        Some(proto::outcome::Outcome::Failure(failure)) => Outcome::Failure(failure.into()),
        Some(proto::outcome::Outcome::Success(value)) => Outcome::Value(value),
        None => Outcome::Value(Bytes::new()),
    }
}

/// Converts an outcome to its stored form.
pub fn outcome_to_stored(outcome: Outcome) -> proto::Outcome {
    proto::Outcome {
        outcome: Some(match outcome {
            Outcome::Value(value) => proto::outcome::Outcome::Success(value),
            Outcome::Failure(failure) => proto::outcome::Outcome::Failure(failure.into()),
        }),
    }
}

pub(crate) fn signal_result(outcome: Option<proto::Outcome>) -> NotificationResult {
    outcome.map_or(NotificationResult::Void, |outcome| outcome_from_stored(outcome).into())
}

impl From<proto::Failure> for Failure {
    fn from(failure: proto::Failure) -> Self {
        Self {
            code: u16::try_from(failure.code).unwrap_or(500),
            message: failure.message,
            metadata: failure.metadata.into_iter().map(|pair| (pair.key, pair.value)).collect(),
            stacktrace: failure.stacktrace,
        }
    }
}

impl From<Failure> for proto::Failure {
    fn from(failure: Failure) -> Self {
        Self {
            code: failure.code.into(),
            message: failure.message,
            metadata: failure.metadata.into_iter().map(|(key, value)| proto::Pair { key, value }).collect(),
            stacktrace: failure.stacktrace,
        }
    }
}

/// Splits a run tag into the fields `run` and `secret` of a stored message.
pub fn tag_to_stored(tag: RunTag) -> (u32, Bytes) {
    match tag {
        RunTag::Number(run) => (run, Bytes::new()),
        RunTag::Secret(secret) => (0, Bytes::copy_from_slice(&secret)),
    }
}

/// Reads a run tag from the fields `run` and `secret` of a stored message.
pub(crate) fn tag_from_stored(run: u32, secret: &[u8]) -> RunTag {
    secret.try_into().map_or(RunTag::Number(run), RunTag::Secret)
}
