//! The only way to write a state entry, a promise or a waiter.
//!
//! The rows of a workflow expire with its run, but shared handlers and operators can use its key at any time. Two rules
//! keep their changes apart from that expiry:
//!
//! - Before the key is used, the rows of a run whose retention has passed are deleted. For example, a run expires at
//!   12:00:00, and its page is processed at 12:00:03. A promise that is resolved at 12:00:01 belongs to the next run, and
//!   stays.
//! - A write discards the [row list](crate::deletion::row_lists) of a completed run, which lacks the new row.
//!
//! A workflow can become an object while its runs are retained. The first write of the object then takes the state of
//! its key over, and only the promises expire with the run.
//!
//! Start at [`Transaction::open_object`].

use abide_types::{Feature, HandlerKind, InvocationId, InvocationTarget, ServiceKind};
use bytes::Bytes;

use crate::apply::Transaction;
use crate::invocations::retention::is_forgotten;
use crate::keys;
use crate::proto::{self, Invocation};
use crate::store::StoreError;

/// The object whose state a handler accesses: the service as named in its rows, and the key.
pub(crate) struct Object {
    pub(crate) service: String,
    pub(crate) key: String,
}

/// An object or a workflow whose rows a command may read and write.
pub(crate) struct OpenObject {
    pub(crate) name: Object,
    /// The run of the workflow, if it may have a row list.
    listed_run: Option<(InvocationId, Box<Invocation>)>,
}

impl Transaction<'_> {
    /// Opens the object or workflow of a handler. Returns `None` if the handler has no key.
    pub(crate) fn open_object(&mut self, invocation: &Invocation) -> Result<Option<OpenObject>, StoreError> {
        let Some(name) = object(invocation) else {
            return Ok(None);
        };
        let open = if is_beside_run(invocation) { self.open_workflow(name)? } else { OpenObject::without_run(name) };
        Ok(Some(open))
    }

    /// Opens an object or a workflow for an operator.
    pub(crate) fn open_key(
        &mut self,
        kind: proto::ServiceKind,
        service: &str,
        key: &str,
    ) -> Result<OpenObject, StoreError> {
        let name = Object { service: service.to_owned(), key: key.to_owned() };
        if kind == proto::ServiceKind::Workflow {
            return self.open_workflow(name);
        }
        self.take_state_over(&name)?;
        Ok(OpenObject::without_run(name))
    }

    /// Like [`Self::open_object`], for a handler that is about to change an entry.
    pub(super) fn open_to_write(&mut self, invocation: &mut Invocation) -> Result<Option<OpenObject>, StoreError> {
        let open = self.open_object(invocation)?;
        if self.has(Feature::TypeChanges)
            && !invocation.owns_state
            && invocation.target.as_ref().map(proto::Target::service_kind) == Some(proto::ServiceKind::VirtualObject)
            && let Some(open) = &open
        {
            self.take_state_over(&open.name)?;
            invocation.owns_state = true;
        }
        Ok(open)
    }

    /// Separates the state of an object from the run that has its key, if the service was a workflow before.
    fn take_state_over(&mut self, object: &Object) -> Result<(), StoreError> {
        if !self.has(Feature::TypeChanges) {
            return Ok(());
        }
        let id = run_id(&object.service, &object.key);
        let Some(mut run) = self.load(&id)?.filter(|run| !run.is_state_taken) else {
            return Ok(());
        };
        run.is_state_taken = true;
        self.save_unmodified(&id, &run)
    }

    /// Deletes the rows of an expired run before a shared handler starts. Its first attempt receives the state from the
    /// leader, without a command that would open the workflow.
    pub(crate) fn hide_expired_run(&mut self, invocation: &Invocation) -> Result<(), StoreError> {
        if is_beside_run(invocation) {
            self.open_object(invocation)?;
        }
        Ok(())
    }

    fn open_workflow(&mut self, name: Object) -> Result<OpenObject, StoreError> {
        let mut open = OpenObject::without_run(name);
        if !self.has(Feature::UntimedWorkflows) {
            return Ok(open);
        }
        let id = run_id(&open.name.service, &open.name.key);
        match self.load(&id)? {
            Some(run) if is_forgotten(&run, self.expiry_cutoff()) => self.expire_workflow_now(&id, run)?,
            Some(run) if run.row_list_page.is_some() => open.listed_run = Some((id, Box::new(run))),
            _ => {}
        }
        Ok(open)
    }

    /// Sets a row of `object`.
    pub(super) fn put_row_of(&mut self, object: &OpenObject, key: Bytes, value: Bytes) -> Result<(), StoreError> {
        if let Some((id, run)) = &object.listed_run {
            self.discard_row_list(id, run)?;
        }
        self.store.put(key, value);
        Ok(())
    }
}

impl OpenObject {
    fn without_run(name: Object) -> Self {
        Self { name, listed_run: None }
    }

    /// The key of a state entry.
    pub(super) fn state(&self, name: &[u8]) -> Bytes {
        keys::state(&self.name.service, &self.name.key, name)
    }
}

/// Returns the object or workflow of a handler, or `None` if it has no key.
pub(crate) fn object(invocation: &Invocation) -> Option<Object> {
    let target = invocation.target.as_ref()?;
    Some(Object {
        service: keys::service_in(invocation.concurrency_scope.as_deref(), &target.service).into_owned(),
        key: target.key.clone()?,
    })
}

/// Whether the invocation is a shared handler of a workflow. While a run itself is active, no other run has its key.
fn is_beside_run(invocation: &Invocation) -> bool {
    invocation.target.as_ref().is_some_and(|target| {
        target.service_kind() == proto::ServiceKind::Workflow && target.handler_kind() != proto::HandlerKind::Run
    })
}

/// The id of the run of a workflow. `service` includes the scope.
pub fn run_id(service: &str, key: &str) -> InvocationId {
    let (scope, service) = keys::scope_and_service(service);
    let run = InvocationTarget {
        service: service.to_owned(),
        key: Some(key.to_owned()),
        handler: String::new(),
        service_kind: ServiceKind::Workflow,
        handler_kind: HandlerKind::Workflow,
    };
    run.scoped_id(scope, None, 0)
}
