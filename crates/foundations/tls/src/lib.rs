//! TLS on the ports of a node.
//!
//! A port recognizes TLS by the first byte of a connection, so that a running cluster can switch it on: see
//! [`TlsMode`]. Nodes and operators identify themselves with certificates. [`Certificates`] reads the files again when
//! they change. [`open`] opens the TCP connections to other nodes. Start at [`Tls::accept`] and [`Tls::connect`].

mod certificates;
mod channel;
mod defect;
mod expiry;
mod identity;
mod resolver;
mod stream;
mod tls;

pub use certificates::{CertificateError, CertificateFiles, CertificateProblem, Certificates};
pub use channel::{connect_channel, connect_channel_as_client};
pub use expiry::{Lifetime, Lifetimes};
pub use identity::{PeerIdentity, Role, name_of, own_name_of};
pub use resolver::{current_ips, open};
pub use stream::Stream;
pub use tls::{Accepted, Tls, TlsMode, is_tls_error};
