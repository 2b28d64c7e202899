//! Checks the certificate of a node as its peers will. Start at [`Holder::check`].
//!
//! A node is a server for some connections and a client for others, so its certificate must pass both checks. The
//! node's own authorities stand for those of its peers.

use rustls::CertificateError as Invalid;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

use crate::identity::Names;

/// Why other nodes reject a certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Defect {
    #[error("its extended key usage lacks {0}")]
    Usage(&'static str),
    #[error("it has expired, or an intermediate certificate has")]
    Expired,
    #[error("it is not valid yet, or an intermediate certificate is not")]
    NotValidYet,
    #[error("no authority in `tls.authority-file` has signed it, or an intermediate certificate is missing")]
    Authority,
    #[error("it lacks the name {0}")]
    Name(String),
    #[error("it is limited to other nodes than '{0}'")]
    OtherNode(String),
    #[error("{0}")]
    Other(rustls::Error),
}

/// The checks that one set of authorities applies to the two ends of a connection.
pub(crate) struct Verifiers<'a> {
    pub(crate) of_servers: &'a dyn ServerCertVerifier,
    pub(crate) of_clients: &'a dyn ClientCertVerifier,
}

/// A node that presents its certificate to other nodes.
#[derive(Clone, Copy)]
pub(crate) struct Holder<'a> {
    pub(crate) names: &'a Names,
    /// The name of the node.
    pub(crate) node: &'a str,
    /// The time at which the certificate must be valid.
    pub(crate) now: UnixTime,
}

impl Holder<'_> {
    /// Returns the first defect of `chain`, which begins with the certificate of the node.
    pub(crate) fn check(self, chain: &[CertificateDer<'_>], verifiers: &Verifiers<'_>) -> Result<(), Defect> {
        let (own, intermediates) = chain.split_first().ok_or(Defect::Other(rustls::Error::NoCertificatesPresented))?;
        let as_server = verifiers.of_servers.verify_server_cert(own, intermediates, &self.names.node, &[], self.now);
        as_server.map_err(|error| self.explain(error, "serverAuth"))?;
        let as_client = verifiers.of_clients.verify_client_cert(own, intermediates, self.now);
        as_client.map_err(|error| self.explain(error, "clientAuth"))?;
        let is_own = self.names.identify(own).is_some_and(|identity| identity.may_be(Some(self.node)));
        if is_own { Ok(()) } else { Err(Defect::OtherNode(self.node.to_owned())) }
    }

    /// `usage` is the extended key usage that the failed check requires.
    fn explain(self, error: rustls::Error, usage: &'static str) -> Defect {
        let rustls::Error::InvalidCertificate(invalid) = &error else {
            return Defect::Other(error);
        };
        match invalid {
            Invalid::InvalidPurpose | Invalid::InvalidPurposeContext { .. } => Defect::Usage(usage),
            Invalid::Expired | Invalid::ExpiredContext { .. } => Defect::Expired,
            Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => Defect::NotValidYet,
            // A new authority can have the name of the former one, so that only the signature differs.
            Invalid::UnknownIssuer | Invalid::BadSignature => Defect::Authority,
            Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
                Defect::Name(self.names.node.to_str().into_owned())
            }
            _ => Defect::Other(error),
        }
    }
}
