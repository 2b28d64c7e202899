//! Which things a sender may read in lists and queries. Start at [`Visible::covers`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_types::InvocationTarget;
use abide_types::credentials::{MASK, masked_address};

use crate::denied::Denied;
use crate::grant::Grant;
use crate::identity::{Identity, Owner, Sender};
use crate::role::Action;
use crate::target::{Handler, Target};

/// The things that a sender may read.
#[derive(Debug, Clone)]
pub struct Visible {
    /// `None` if all things are visible.
    limited_to: Option<Arc<Owner>>,
    /// Whether the sender may read the credentials with which nodes call deployments.
    has_credentials: bool,
}

impl Visible {
    /// All things of the cluster.
    pub const fn everything() -> Self {
        Self { limited_to: None, has_credentials: true }
    }

    /// What the grants of a sender cover.
    pub(crate) fn to(sender: &Sender) -> Self {
        let owner = match &sender.identity {
            Identity::Trusted(_) => return Self::everything(),
            Identity::Token(owner) => Arc::clone(owner),
            Identity::Unknown(_) => Arc::default(),
        };
        Self {
            // A client that can move a deployment can have them sent to itself.
            has_credentials: owner.allows(Action::Deploy, &Target::Cluster),
            limited_to: (!owner.allows(Action::View, &Target::Cluster)).then_some(owner),
        }
    }

    /// Masks the parts of a deployment that can be credentials, unless the sender may read them: the values of its
    /// headers, and the user and the query of its URI.
    pub fn mask_credentials(&self, uri: &mut String, headers: &mut BTreeMap<String, String>) {
        if self.has_credentials {
            return;
        }
        for value in headers.values_mut() {
            MASK.clone_into(value);
        }
        *uri = masked_address(uri);
    }

    /// Whether some things are hidden.
    pub const fn is_limited(&self) -> bool {
        self.limited_to.is_some()
    }

    /// Checks whether nothing is hidden.
    ///
    /// # Errors
    /// The sender needs a grant without limits.
    pub fn needs_everything(&self) -> Result<(), Denied> {
        match &self.limited_to {
            None => Ok(()),
            Some(owner) => Err(owner.missing(Action::View, &Target::Cluster)),
        }
    }

    /// Whether a service, a handler or its invocation is visible.
    pub fn covers(&self, handler: Handler<'_>) -> bool {
        let target = Target::Handler(handler);
        self.limited_to.as_ref().is_none_or(|owner| owner.allows(Action::View, &target))
    }

    /// Whether a service with all its handlers is visible.
    pub fn covers_service(&self, service: &str) -> bool {
        self.covers(Handler { service, handler: None, scope: None })
    }

    /// Whether the handlers and settings of a service are visible. All scopes share them, so any scope is sufficient.
    pub fn covers_definition(&self, service: &str) -> bool {
        let covers = |grant: &Grant| self.covers(Handler { service, handler: None, scope: grant.scope() });
        !self.is_limited() || self.limited_grants().any(covers)
    }

    /// Whether a scope with all its services is visible.
    pub fn covers_scope(&self, scope: &str) -> bool {
        let covers = |grant: &Grant| grant.service().is_none() && grant.scope() == Some(scope);
        !self.is_limited() || self.limited_grants().any(covers)
    }

    /// Whether an invocation is visible. See [`Handler::of_invocation`].
    pub fn covers_invocation(&self, target: &InvocationTarget, tenant: Option<&str>) -> bool {
        self.covers(Handler::of_invocation(target, tenant))
    }

    /// The services to which all visible things belong. `None` if these can be any.
    pub fn services(&self) -> Option<BTreeSet<&str>> {
        self.limited_to.as_ref()?;
        self.limited_grants().map(Grant::service).collect()
    }

    /// The grants that make things visible. There are none if nothing is hidden.
    pub fn limited_grants(&self) -> impl Iterator<Item = &Grant> {
        let grants = self.limited_to.iter().flat_map(|owner| &owner.grants);
        grants.filter(|grant| grant.allows(Action::View, &Target::Anything))
    }
}
