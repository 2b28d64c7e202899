//! Why a token is not valid.

/// Why a token is not valid. The texts contain nothing of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidJwt {
    /// It is not a signed token in the compact format.
    #[error("the token is malformed")]
    Malformed,
    /// For example `none`, or a symmetric algorithm.
    #[error(
        "the algorithm of the token's signature is not supported: use RS256, RS384, RS512, PS256, PS384, PS512, \
         ES256, ES384 or EdDSA"
    )]
    Algorithm,
    /// The issuer does not publish the key, or not any more.
    #[error("the issuer of the token does not publish the key of its signature")]
    UnknownKey,
    /// The issuer did not sign it.
    #[error("the signature of the token is not valid")]
    Signature,
    /// The time in `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// The time in `nbf` is in the future.
    #[error("the token is not valid yet: check the clocks")]
    TooEarly,
    /// It is meant for another server.
    #[error("the token is for another audience: request one for '{0}'")]
    Audience(String),
    /// A claim is missing or has the wrong type.
    #[error("the token needs a valid claim '{0}'")]
    Claim(String),
    /// The issuer has not responded since this node started.
    #[error("cannot verify the token: the keys of its issuer are not available")]
    NoKeys,
}
