//! Checks the grants of a client before a response can depend on what exists.
//!
//! Clients can guess the names of services and compute the ids of invocations with a key. A client with limited grants
//! therefore gets the same refusal for the things of others and for things that do not exist. Start at [`Grants`].

use abide_access::{AccessControl, Action, Sender, Target};
use abide_partition_client::PartitionClient;
use abide_partition_client::api::InvocationInfo;
use abide_schema::Schema;
use abide_types::{HandlerKind, InvocationId};

use crate::error::{Attempted, IngressError};
use crate::path::NamedHandler;

/// The grants of the sender of a request.
pub(crate) struct Grants<'a> {
    pub(crate) access: &'a AccessControl,
    pub(crate) sender: &'a Sender,
}

impl Grants<'_> {
    /// Checks whether the sender may call a handler.
    pub(crate) fn allow(&self, target: &Target<'_>) -> Result<(), IngressError> {
        let allowed = self.access.allow(self.sender, Action::Call, target);
        allowed.map_err(IngressError::Denied)
    }

    /// Whether the sender may learn that a service exists.
    pub(crate) fn shows_service(&self, service: &str) -> bool {
        self.sender.has_grant_for(service) || self.would_allow(&Target::Cluster)
    }

    /// Rejects a path with a service of others, before it is resolved.
    pub(crate) fn allow_path(&self, path: &str) -> Result<(), IngressError> {
        if self.is_limited()
            && let Some(named) = NamedHandler::in_path(path)
            && !self.shows_service(&named.service)
        {
            return self.allow(&named.target());
        }
        Ok(())
    }

    /// Checks whether the sender may read the invocations of a handler: if it may call it.
    pub(crate) fn allow_handler(&self, mut named: NamedHandler, schema: &Schema) -> Result<(), IngressError> {
        if named.handler.is_none()
            && self.sender.has_grant_for(&named.service)
            && let Ok(workflow) = schema.service(&named.service)
        {
            let mut handlers = workflow.handlers();
            let run = handlers.find(|handler| handler.handler_kind == HandlerKind::Workflow);
            named.handler = run.map(|run| run.handler.clone());
        }
        self.allow(&named.target())
    }

    /// Checks whether the sender may call the handler of an invocation. Returns its tenant if it had to read it.
    pub(crate) async fn allow_invocation(
        &self,
        id: InvocationId,
        partitions: &PartitionClient,
    ) -> Result<Option<String>, IngressError> {
        if !self.is_limited() {
            return Ok(None);
        }
        let attempted = Attempted::Read;
        let found = partitions.get(id).await;
        let found = found.map_err(|cause| IngressError::Routing { attempted, cause })?;
        let may_call = |info: &InvocationInfo| self.sender.may_in(Action::Call, &info.target, info.tenant.as_deref());
        if let Some(allowed) = found.filter(may_call) {
            return Ok(allowed.tenant);
        }
        self.allow(&Target::Cluster).map(|()| None)
    }

    /// Whether the sender may call only some handlers.
    pub(crate) fn is_limited(&self) -> bool {
        self.sender.is_limited(Action::Call)
    }

    fn would_allow(&self, target: &Target<'_>) -> bool {
        self.access.would_allow(self.sender, Action::Call, target)
    }
}
