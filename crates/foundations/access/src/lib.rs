//! Who may do what: by a token, or by the address from which a request comes.
//!
//! The metadata contains the hashes of all tokens with their [`Grant`]s: see [`Tokens`]. Tokens of identity
//! providers contain their grants: see [`TrustedIssuer`]. Every node checks each request with them.
//! [`TrustedPeers`] need none. Start at [`AccessControl::allow`].

pub mod browser;
pub mod jwt;

mod control;
mod denied;
mod grant;
mod identity;
mod issuers;
mod role;
mod target;
mod tokens;
mod trust;
mod visible;

pub use control::{AccessControl, Mode, RefreshTokens, Refreshed};
pub use denied::Denied;
pub use grant::{Grant, InvalidGrant};
pub use identity::Sender;
pub use issuers::{ClaimGrants, TrustedIssuer};
pub use role::{Action, Role, UnknownRole};
pub use target::{Handler, Target};
pub use tokens::{Token, Tokens, TokensError};
pub use trust::{PortKind, TrustedPeers, Untrusted};
pub use visible::Visible;
