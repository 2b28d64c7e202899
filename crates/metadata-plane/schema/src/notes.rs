//! Notes about settings that have no effect or a limited one: see `docs/reference/admin-api.md`,
//! "Services and handlers".

use std::time::Duration;

use abide_input::duration;
use abide_service_protocol::ErrorCode;
use abide_types::{HandlerKind, ServiceKind};

use crate::deployment::{Deployment, Handler, ProtocolType, ServiceRevision};
use crate::settings::{DAY, Defaults, Overrides};

/// A note about a setting of a service or handler.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Note {
    /// The endpoint supports only protocol versions that the engine no longer supports.
    #[error(
        "The deployment supports only the service protocol versions {min} to {max}, \
         which this server no longer supports: new requests are rejected. Upgrade its SDK and register it again."
    )]
    DeprecatedProtocol {
        /// The lowest version.
        min: u32,
        /// The highest version.
        max: u32,
    },
    /// In request-response mode, the engine cannot detect inactivity.
    #[error(
        "The configured inactivity_timeout {} will not be applied because the {exposed} is exposed in \
         Request/Response mode.",
        duration::format(*timeout)
    )]
    NoInactivityTimeout {
        /// The configured timeout.
        timeout: Duration,
        /// `service` or `handler`.
        exposed: &'static str,
    },
    /// The setting exceeds the limit of the server.
    #[error("The configured {0} is clamped to the maximum server limit.")]
    Clamped(&'static str),
}

impl Note {
    /// The documented error code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::DeprecatedProtocol { .. } => ErrorCode::Rt0020,
            Self::NoInactivityTimeout { .. } => ErrorCode::Rt0021,
            Self::Clamped(_) => ErrorCode::Rt0022,
        }
    }
}

impl Deployment {
    /// The notes about this deployment.
    pub fn notes(&self) -> Vec<Note> {
        let deprecated = (!self.is_supported())
            .then_some(Note::DeprecatedProtocol { min: self.min_protocol_version, max: self.max_protocol_version });
        deprecated.into_iter().collect()
    }
}

impl ServiceRevision {
    /// The notes about this service's settings. `deployment` is the deployment that offers the service.
    pub fn notes(&self, deployment: &Deployment, defaults: &Defaults) -> Vec<Note> {
        let workflow_completion_retention = (self.kind == ServiceKind::Workflow).then(|| {
            let of_run = self
                .handlers
                .values()
                .find(|handler| handler.kind == HandlerKind::Workflow)
                .and_then(|run| run.overrides.workflow_completion_retention);
            of_run
                .or(self.overrides.workflow_completion_retention)
                .or(defaults.workflow_completion_retention)
                .unwrap_or(DAY)
        });
        let configured = ConfiguredRetention {
            journal_retention: Some(self.overrides.journal_retention.or(defaults.journal_retention).unwrap_or(DAY)),
            idempotency_retention: Some(
                self.overrides.idempotency_retention.or(defaults.idempotency_retention).unwrap_or(DAY),
            ),
            workflow_completion_retention,
        };
        let mut notes = deployment.notes();
        notes.extend(inactivity(&self.overrides, deployment, "service"));
        notes.extend(configured.clamped(defaults));
        notes
    }
}

impl Handler {
    /// The notes about this handler's settings. `deployment` is the deployment that offers the handler.
    pub fn notes(&self, deployment: &Deployment, defaults: &Defaults) -> Vec<Note> {
        let configured = ConfiguredRetention {
            journal_retention: self.overrides.journal_retention,
            idempotency_retention: self.overrides.idempotency_retention,
            workflow_completion_retention: None,
        };
        let ignored = inactivity(&self.overrides, deployment, "handler");
        ignored.into_iter().chain(configured.clamped(defaults)).collect()
    }
}

fn inactivity(overrides: &Overrides, deployment: &Deployment, exposed: &'static str) -> Option<Note> {
    let timeout = overrides.inactivity_timeout?;
    (deployment.protocol_type == ProtocolType::RequestResponse)
        .then_some(Note::NoInactivityTimeout { timeout, exposed })
}

/// The retentions before they are clamped.
struct ConfiguredRetention {
    journal_retention: Option<Duration>,
    idempotency_retention: Option<Duration>,
    workflow_completion_retention: Option<Duration>,
}

impl ConfiguredRetention {
    fn clamped(&self, defaults: &Defaults) -> impl Iterator<Item = Note> + use<> {
        let table = [
            ("journal_retention", self.journal_retention, defaults.journal_retention_max),
            ("idempotency_retention", self.idempotency_retention, defaults.idempotency_retention_max),
            (
                "workflow_completion_retention",
                self.workflow_completion_retention,
                defaults.workflow_completion_retention_max,
            ),
        ];
        table
            .into_iter()
            .filter(|(_, value, max)| matches!((value, max), (Some(value), Some(max)) if value > max))
            .map(|(name, _, _)| Note::Clamped(name))
    }
}

impl Overrides {
    /// Returns the settings with values that exceed the limits of the server clamped.
    #[must_use]
    pub fn clamped(&self, defaults: &Defaults) -> Self {
        let cut = |configured: Option<Duration>, most: Option<Duration>| match (configured, most) {
            (Some(configured), Some(most)) => Some(configured.min(most)),
            (configured, _) => configured,
        };
        Self {
            journal_retention: cut(self.journal_retention, defaults.journal_retention_max),
            idempotency_retention: cut(self.idempotency_retention, defaults.idempotency_retention_max),
            workflow_completion_retention: cut(
                self.workflow_completion_retention,
                defaults.workflow_completion_retention_max,
            ),
            ..self.clone()
        }
    }
}
