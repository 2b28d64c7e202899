//! What an action applies to.

use std::fmt;

use abide_types::InvocationTarget;

/// What an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// The cluster, or several services. Needs a grant without limits.
    Cluster,
    /// Nothing that a grant can name. Any grant with a suitable role is sufficient.
    Anything,
    /// A service, one of its handlers, or an invocation.
    Handler(Handler<'a>),
    /// The runners with this name.
    Runners(&'a str),
}

/// A service or one of its handlers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handler<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// `None` means the service with all its handlers.
    pub handler: Option<&'a str>,
    /// The scope of the invocation.
    pub scope: Option<&'a str>,
}

impl<'a> Handler<'a> {
    /// The handler of an invocation. `tenant` is the scope whose grants cover the invocation, according to its row.
    pub fn of_invocation(target: &'a InvocationTarget, tenant: Option<&'a str>) -> Self {
        Self { service: &target.service, handler: Some(&target.handler), scope: tenant }
    }
}

impl fmt::Display for Target<'_> {
    /// The part of a grant that names the target.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match self {
            Self::Cluster | Self::Anything => return Ok(()),
            Self::Runners(name) => return write!(formatter, " on {name}"),
            Self::Handler(target) => target,
        };
        write!(formatter, " on {}", target.service)?;
        if let Some(handler) = target.handler {
            write!(formatter, "/{handler}")?;
        }
        match target.scope {
            Some(scope) => write!(formatter, " in {scope}"),
            None => Ok(()),
        }
    }
}
