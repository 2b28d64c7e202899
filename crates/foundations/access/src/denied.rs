//! Why a request is not allowed.

use crate::jwt::InvalidJwt;
use crate::role::Role;
use crate::trust::Untrusted;

/// Why a request is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The request has no token.
    #[error("a token is required: send it in the header 'authorization: Bearer …'")]
    NoToken,
    /// The request has no token, and comes from a peer that needs one for this action.
    #[error(
        "{peer}: send a token in the header 'authorization: Bearer …', which \
         `abidectl access token create NAME --grant {role}` creates on a node{}{}",
        if *role == Role::Viewer { " (for changes, grant `developer` or `operator`)" } else { "" },
        if matches!(peer, Untrusted::Address(_)) { "; or add the address to `trusted-networks`" } else { "" }
    )]
    Untrusted {
        /// Where the request comes from.
        peer: Untrusted,
        /// The smallest role that would be sufficient.
        role: Role,
    },
    /// The token was revoked or never existed.
    #[error("the token is not valid")]
    InvalidToken,
    /// The time of the token is over.
    #[error("the token is not valid: it has expired")]
    ExpiredToken,
    /// This node does not know the token, and cannot find out whether it is new.
    #[error("cannot check the token: the metadata servers do not answer")]
    Unchecked,
    /// The token of an identity provider is not valid.
    #[error(transparent)]
    InvalidJwt(#[from] InvalidJwt),
    /// No grant of the token allows the action.
    #[error("the token '{name}' needs the grant '{grant}'")]
    MissingGrant {
        /// The name of the token.
        name: String,
        /// The smallest grant that would be sufficient.
        grant: String,
    },
}

impl Denied {
    /// Whether the same token may be accepted later.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unchecked | Self::InvalidJwt(InvalidJwt::NoKeys | InvalidJwt::TooEarly))
    }
}
