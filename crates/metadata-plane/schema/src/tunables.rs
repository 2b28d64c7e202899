//! The settings of a service that both its code and an operator can set.
//!
//! An operator's value stays until an operator changes it, or the code changes its own value. Each revision therefore
//! records what its code has [`Declared`]. An effective value that differs from the declared one is the operator's.
//! Start at [`ServiceRevision::inherit`].

#[cfg(test)]
mod tests;

use std::sync::Arc;

use abide_types::ServiceKind;

use crate::declared::{Declared, Tunables};
use crate::deployment::{ServiceDefinition, ServiceRevision};
use crate::register::ServiceChanges;

/// Selects one setting.
type Field<T> = fn(&Tunables) -> T;

impl ServiceRevision {
    /// Takes over the operator's values from another revision, except those that the code has changed.
    pub(crate) fn inherit(&mut self, source: &ServiceDefinition) {
        let settings = Tunables {
            private: self.inherited(source, |all| all.private),
            idempotency_retention: self.inherited(source, |all| all.idempotency_retention),
            workflow_completion_retention: self.inherited(source, |all| all.workflow_completion_retention),
            journal_retention: self.inherited(source, |all| all.journal_retention),
            inactivity_timeout: self.inherited(source, |all| all.inactivity_timeout),
            abort_timeout: self.inherited(source, |all| all.abort_timeout),
        };
        self.set_tunables(settings);
    }

    /// Applies the changes that an operator makes while `current` is the current revision. A setting is left out if
    /// the code of this revision has its own, different value in effect.
    pub(crate) fn follow(&mut self, current: &ServiceDefinition, changes: &ServiceChanges) {
        let settings = Tunables {
            private: self.followed(current, changes.public.map(|public| !public), |all| all.private),
            idempotency_retention: self
                .followed(current, changes.idempotency_retention.map(Some), |all| all.idempotency_retention),
            workflow_completion_retention: self.followed(
                current,
                changes.workflow_completion_retention.map(Some),
                |all| all.workflow_completion_retention,
            ),
            journal_retention: self.followed(current, changes.journal_retention.map(Some), |all| all.journal_retention),
            inactivity_timeout: self
                .followed(current, changes.inactivity_timeout.map(Some), |all| all.inactivity_timeout),
            abort_timeout: self.followed(current, changes.abort_timeout.map(Some), |all| all.abort_timeout),
        };
        self.set_tunables(settings);
    }

    fn inherited<T: PartialEq>(&self, source: &ServiceDefinition, field: Field<T>) -> T {
        let inherits = source.declared.matches(&self.declared, field) && !self.is_overridden(field);
        if inherits { field(&source.tunables()) } else { field(&self.tunables()) }
    }

    fn followed<T: PartialEq>(&self, current: &ServiceDefinition, wanted: Option<T>, field: Field<T>) -> T {
        let declares_same =
            current.declared.matches(&self.declared, field) || self.declared.matches(&current.declared, field);
        // An earlier value of an operator is replaced too, because a rollback would otherwise revive it.
        let follows = declares_same || self.is_overridden(field);
        wanted.filter(|_| follows).unwrap_or_else(|| field(&self.tunables()))
    }

    fn is_overridden<T: PartialEq>(&self, field: Field<T>) -> bool {
        field(&self.tunables()) != field(&self.declared.settings)
    }

    fn set_tunables(&mut self, mut settings: Tunables) {
        if self.kind != ServiceKind::Workflow {
            settings.workflow_completion_retention = None;
        }
        let former = self.tunables();
        // An unchanged definition stays shared with other revisions.
        if settings == former {
            return;
        }
        let service = self.definition_mut();
        service.public = !settings.private;
        service.overrides.idempotency_retention = settings.idempotency_retention;
        service.overrides.journal_retention = settings.journal_retention;
        service.overrides.inactivity_timeout = settings.inactivity_timeout;
        service.overrides.abort_timeout = settings.abort_timeout;
        if settings.workflow_completion_retention != former.workflow_completion_retention {
            service.overrides.workflow_completion_retention = settings.workflow_completion_retention;
            // The SDK sets this retention on the run handler, where it would override the service's new value.
            for handler in service.handlers.values_mut() {
                Arc::make_mut(handler).overrides.workflow_completion_retention = None;
            }
        }
    }
}

impl ServiceDefinition {
    /// The values that are in effect.
    pub(crate) fn tunables(&self) -> Tunables {
        let of_run = self.handlers.values().find_map(|handler| handler.overrides.workflow_completion_retention);
        Tunables {
            private: !self.public,
            idempotency_retention: self.overrides.idempotency_retention,
            workflow_completion_retention: of_run.or(self.overrides.workflow_completion_retention),
            journal_retention: self.overrides.journal_retention,
            inactivity_timeout: self.overrides.inactivity_timeout,
            abort_timeout: self.overrides.abort_timeout,
        }
    }
}

impl Declared {
    /// Whether this code can have declared the same value as `other`.
    fn matches<T: PartialEq>(&self, other: &Self, field: Field<T>) -> bool {
        let value = field(&other.settings);
        let is_unset = value == field(&Tunables::default());
        value == field(&self.settings) || (self.is_estimate && is_unset)
    }
}
