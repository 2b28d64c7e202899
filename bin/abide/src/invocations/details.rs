//! What the server knows about an invocation, except for its journal. Start at [`Invocation::load`].

use jiff::Timestamp;
use serde::Deserialize;

use crate::failure::Failure;
use crate::scope::qualified;
use crate::server::{Server, quote};

/// The fields of [`Invocation`].
const COLUMNS: &str = "id, target, scope, status, created_at, completed_at, retry_count, last_failure, \
    pinned_deployment_id, last_attempt_deployment_id, code_version, completion_result, completion_failure, \
    invoked_by_id, restarted_from, labels";

/// An invocation.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Invocation {
    pub(super) id: String,
    pub(super) target: String,
    pub(super) scope: Option<String>,
    pub(super) status: String,
    pub(super) created_at: Timestamp,
    pub(super) completed_at: Option<Timestamp>,
    pub(super) retry_count: Option<u64>,
    pub(super) last_failure: Option<String>,
    pub(super) pinned_deployment_id: Option<String>,
    pub(super) last_attempt_deployment_id: Option<String>,
    pub(super) code_version: Option<u32>,
    pub(super) completion_result: Option<String>,
    pub(super) completion_failure: Option<String>,
    pub(super) invoked_by_id: Option<String>,
    pub(super) restarted_from: Option<String>,
    /// An object in JSON.
    pub(super) labels: Option<String>,
}

impl Invocation {
    /// Looks up an invocation. `None` if it does not exist, or is no longer stored.
    pub(super) async fn find(server: &Server, id: &str) -> Result<Option<Self>, Failure> {
        let query = format!("select {COLUMNS} from sys_invocation where id = {}", quote(id));
        let found = server
            .rows(&query)
            .await
            .map_err(|failure| failure.advise(400, "copy the complete id, which starts with inv_"))?;
        Ok(found.into_iter().next())
    }

    /// Looks up an invocation that must exist.
    pub(super) async fn load(server: &Server, id: &str) -> Result<Self, Failure> {
        Self::find(server, id).await?.ok_or_else(|| missing(id))
    }

    /// The target with its scope.
    pub(super) fn qualified_target(&self) -> String {
        qualified(&self.target, self.scope.as_deref())
    }

    /// The deployment that runs the invocation.
    pub(super) fn deployment(&self) -> Option<&str> {
        let last = self.last_attempt_deployment_id.as_deref();
        last.or(self.pinned_deployment_id.as_deref())
    }
}

/// The error for an unknown invocation.
pub(super) fn missing(id: &str) -> Failure {
    Failure::NotFound {
        what: format!("invocation '{id}'"),
        hint: "run `abide invocations list` to see the latest invocations; a token needs the grant 'viewer' for their service".to_owned(),
    }
}

/// The message of a failure, without its stack trace.
pub(crate) fn first_line(failure: &str) -> &str {
    failure.lines().next().unwrap_or_default()
}
