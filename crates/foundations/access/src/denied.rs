//! Why a request is not allowed.

use crate::jwt::InvalidJwt;

/// Why a request is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The request has no token.
    #[error("a token is required: send it in the header 'authorization: Bearer …'")]
    NoToken,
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
