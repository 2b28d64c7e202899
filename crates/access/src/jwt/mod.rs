//! Verifies tokens of identity providers: JSON Web Tokens with a signature that its issuer's public
//! keys prove. Start at [`Issuer::verify`].

mod invalid;
mod issuer;
mod key_set;
mod key_source;
mod provider;

pub use invalid::InvalidJwt;
pub use issuer::{Issuer, IssuerError, IssuerOptions, Verified, issuer_of};
pub use key_source::{KeySource, KeySourceError};
