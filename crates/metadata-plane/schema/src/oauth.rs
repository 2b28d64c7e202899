//! Client properties for Kafka brokers that use OAuth.
//!
//! The server itself requests the tokens from an identity provider. The properties that configure this have the same
//! names as in librdkafka.

use std::collections::BTreeMap;

/// The names of the property for the authentication mechanism.
pub(crate) const MECHANISMS: [&str; 2] = ["sasl.mechanism", "sasl.mechanisms"];
/// The mechanism for OAuth.
pub(crate) const MECHANISM: &str = "OAUTHBEARER";

/// How tokens are requested. Only `oidc` is supported.
pub const METHOD: &str = "sasl.oauthbearer.method";
/// The URL at which the identity provider issues tokens.
pub const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
/// The name of this server at the identity provider.
pub const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
/// The password of this server at the identity provider.
pub const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
/// The OAuth scope to request.
pub const SCOPE: &str = "sasl.oauthbearer.scope";

/// Properties of librdkafka that the server does not implement.
const UNSUPPORTED: [&str; 3] =
    ["sasl.oauthbearer.config", "sasl.oauthbearer.extensions", "sasl.oauthbearer.grant.type"];

/// Why the properties for OAuth are rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OauthError {
    /// A required property is missing.
    #[error("the property '{0}' is missing. The sasl.mechanism 'OAUTHBEARER' requires it.")]
    Missing(&'static str),
    /// The server does not implement the property.
    #[error("the property '{0}' is not supported. Remove it.")]
    Unsupported(&'static str),
    /// The property asks for a method other than `oidc`, the only one that the server implements.
    #[error("unsupported value '{0}' of the property '{METHOD}'. Set it to 'oidc'.")]
    Method(String),
}

/// Whether the brokers use OAuth.
pub fn is_used(properties: &BTreeMap<String, String>) -> bool {
    let mut given = MECHANISMS.iter().filter_map(|name| properties.get(*name));
    given.any(|mechanism| mechanism == MECHANISM)
}

/// Checks the properties of a client that uses OAuth.
pub(crate) fn check(properties: &BTreeMap<String, String>) -> Result<(), OauthError> {
    if let Some(method) = properties.get(METHOD)
        && !method.eq_ignore_ascii_case("oidc")
    {
        return Err(OauthError::Method(method.clone()));
    }
    if let Some(name) = UNSUPPORTED.iter().find(|name| properties.contains_key(**name)) {
        return Err(OauthError::Unsupported(name));
    }
    let mut required = [ENDPOINT, CLIENT_ID, CLIENT_SECRET].into_iter();
    match required.find(|name| !properties.contains_key(*name)) {
        Some(missing) => Err(OauthError::Missing(missing)),
        None => Ok(()),
    }
}
