//! The names in certificates that identify nodes and operators.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use webpki::EndEntityCert;

/// Who presented a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A node of the cluster.
    Node,
    /// A person or program that manages the cluster.
    Operator,
}

/// The name that a certificate must contain for a role in a cluster.
pub fn name_of(role: Role, cluster: &str) -> String {
    let role = match role {
        Role::Node => "node",
        Role::Operator => "operator",
    };
    format!("{role}.{cluster}.abide").to_ascii_lowercase()
}

/// The additional name that limits a certificate to one node. `None` if the name of the node cannot be
/// part of a DNS name.
pub fn own_name_of(node: &str, cluster: &str) -> Option<String> {
    let name = format!("{node}.{}", name_of(Role::Node, cluster)).to_ascii_lowercase();
    ServerName::try_from(name.as_str()).ok()?;
    Some(name)
}

/// What a certificate says about its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// Its role.
    pub role: Role,
    /// The nodes that it is limited to, in lower case. Empty for all nodes.
    nodes: Vec<String>,
}

impl PeerIdentity {
    /// Whether the owner may be the node with this name. `None` is a node that is not known yet.
    pub fn may_be(&self, node: Option<&str>) -> bool {
        self.nodes.is_empty() || node.is_some_and(|node| self.nodes.contains(&node.to_ascii_lowercase()))
    }
}

/// The names of all roles in a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    pub(crate) node: ServerName<'static>,
    operator: ServerName<'static>,
}

impl Names {
    /// Returns `None` if the name of the cluster cannot be part of a DNS name.
    pub(crate) fn new(cluster: &str) -> Option<Self> {
        Some(Self {
            node: ServerName::try_from(name_of(Role::Node, cluster)).ok()?,
            operator: ServerName::try_from(name_of(Role::Operator, cluster)).ok()?,
        })
    }

    /// The owner of a certificate whose signature is valid.
    pub(crate) fn identify(&self, certificate: &CertificateDer<'_>) -> Option<PeerIdentity> {
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        let has = |name| verify_server_name(&parsed, name).is_ok();
        let role = match () {
            () if has(&self.node) => Role::Node,
            () if has(&self.operator) => Role::Operator,
            () => return None,
        };
        let names = EndEntityCert::try_from(certificate).ok()?;
        let suffix = format!(".{}", self.node.to_str());
        let nodes = names.valid_dns_names().filter_map(|name| {
            let name = name.to_ascii_lowercase();
            name.strip_suffix(&suffix).map(str::to_owned)
        });
        Some(PeerIdentity { role, nodes: nodes.collect() })
    }
}
