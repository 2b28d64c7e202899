//! JSON Web Tokens. [`Issuer::verify`] checks the tokens of an identity provider with its public keys,
//! and [`SigningKey::sign`] creates the tokens that this node sends.

mod invalid;
mod issuer;
mod key_set;
mod key_source;
mod provider;
mod signing_key;

pub use invalid::InvalidJwt;
pub use issuer::{Issuer, IssuerError, IssuerOptions, Verified, issuer_of};
pub use key_set::IssuerOutage;
pub use key_source::{KeyAccess, KeySource, KeySourceError};
pub use signing_key::{SigningError, SigningKey};
