//! Roles, and what each of them allows. Start at [`Role::allows`].

use std::fmt;
use std::str::FromStr;

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Call a handler, or read the result of a call.
    Call,
    /// Read the metrics and the health of the cluster.
    Monitor,
    /// Read the state of the cluster, invocations and payloads.
    View,
    /// Change deployments, services and subscriptions.
    Deploy,
    /// Change invocations, state and limits.
    Operate,
    /// Connect as a runner, and receive the attempts of a deployment.
    Serve,
}

impl Action {
    /// Whether it only reads.
    pub const fn is_read(self) -> bool {
        matches!(self, Self::Monitor | Self::View)
    }

    /// The role that allows little else.
    pub(crate) const fn least_role(self) -> Role {
        match self {
            Self::Call => Role::Caller,
            Self::Monitor | Self::View => Role::Viewer,
            Self::Deploy => Role::Developer,
            Self::Operate => Role::Operator,
            Self::Serve => Role::Runner,
        }
    }
}

/// What the owner of a token may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Call handlers.
    Caller,
    /// Read everything.
    Viewer,
    /// Read everything, and change deployments.
    Developer,
    /// Read everything, and change invocations.
    Operator,
    /// Everything.
    Admin,
    /// Connect as a runner.
    Runner,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 6] = [Self::Caller, Self::Viewer, Self::Developer, Self::Operator, Self::Admin, Self::Runner];

    /// Whether the role allows an action.
    pub const fn allows(self, action: Action) -> bool {
        match self {
            Self::Caller => matches!(action, Action::Call),
            Self::Viewer => matches!(action, Action::Monitor | Action::View),
            Self::Developer => matches!(action, Action::Monitor | Action::View | Action::Deploy),
            Self::Operator => matches!(action, Action::Monitor | Action::View | Action::Operate),
            Self::Admin => true,
            Self::Runner => matches!(action, Action::Serve),
        }
    }

    /// The name in commands and documents.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Caller => "caller",
            Self::Viewer => "viewer",
            Self::Developer => "developer",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Runner => "runner",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// A name that is not a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid role '{0}': use caller, viewer, developer, operator, admin or runner")]
pub struct UnknownRole(pub String);

impl FromStr for Role {
    type Err = UnknownRole;

    fn from_str(name: &str) -> Result<Self, UnknownRole> {
        let mut roles = Self::ALL.into_iter();
        let role = roles.find(|role| role.name() == name);
        role.ok_or_else(|| UnknownRole(name.to_owned()))
    }
}
