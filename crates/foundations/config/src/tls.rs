//! TLS on the ports of a node.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Whether the ports use TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsMode {
    /// Without TLS.
    #[default]
    Off,
    /// With and without TLS. Use this mode while a running cluster changes from `off` to `required`, or back.
    Accept,
    /// Only with TLS. The node port requires a certificate of a node or an operator.
    Required,
}

/// Whether requests need a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessMode {
    /// This machine and `trusted-networks` need no token. Other peers need one for more than calls, health and metrics.
    #[default]
    Off,
    /// Like `off`, but the metric `abide_access_refused_total` also counts the requests that `required` would reject.
    Watch,
    /// Requests without a suitable token are rejected, from any address.
    Required,
}

/// Access to the ingress and to the admin API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct AccessConfig {
    /// Whether requests need a token. `required` is allowed only if `tls.mode` is also `required`.
    pub mode: AccessMode,
    /// Identity providers whose tokens (JWT) are accepted besides those of the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<IssuerConfig>,
}

/// An identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct IssuerConfig {
    /// URL of the provider, as in the claim `iss` of its tokens.
    pub issuer: String,
    /// Name of this cluster at the provider, as in the claim `aud`.
    pub audience: String,
    /// URL or file of the public keys (JWKS). [default: named by the OpenID configuration of the
    /// provider]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// PEM file with the authority of the provider's certificate. [default: the authorities of the
    /// machine]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_file: Option<PathBuf>,
    /// File with a token for the requests for keys. [default: none]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// Claim with the grants, such as `caller on Checkout`. A dot leads to a member, as in
    /// `realm_access.roles`.
    pub claim: String,
    /// Grants for each value of the claim, such as `platform = ["admin"]`. Other values then allow
    /// nothing. [default: the values of the claim are grants]
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub grants: BTreeMap<String, Vec<String>>,
}

impl AccessConfig {
    /// Whether all options of the section are unset.
    pub(crate) fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}

/// TLS on all ports, and between nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct TlsConfig {
    /// Whether the ports use TLS.
    pub mode: TlsMode,
    /// File with the certificate of this node, in PEM format. It must contain the name
    /// `node.<cluster-name>.abide` and the host names that clients use. Changed files take effect
    /// without a restart. [default: unset]
    pub certificate_file: Option<PathBuf>,
    /// File with the private key of the certificate. [default: unset]
    pub key_file: Option<PathBuf>,
    /// File with the certificates of the authorities that sign those of nodes and operators. [default:
    /// unset]
    pub authority_file: Option<PathBuf>,
}

impl TlsConfig {
    /// Whether all options of the section are unset.
    pub(crate) fn is_unset(&self) -> bool {
        *self == Self::default()
    }
}
