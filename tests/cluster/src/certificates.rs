//! An authority with a certificate for each node of a cluster. Start at [`Certificates::create`].

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio_rustls::TlsConnector;

use crate::api::Api;
use crate::cluster::Cluster;

/// A folder with certificates.
#[derive(Debug, Clone)]
pub struct Certificates {
    folder: String,
}

impl Certificates {
    /// Creates the authority of a prepared cluster, and a certificate for each of its nodes.
    pub async fn create(cluster: &Cluster) -> Self {
        let folder = cluster.folder().join("certificates");
        Self::create_in(cluster, folder.display().to_string()).await
    }

    async fn create_in(cluster: &Cluster, folder: String) -> Self {
        let certificates = Self { folder };
        let init = ["init", "--cluster-name", "test"];
        certificates.run(cluster, &init).await;
        for node in 0..cluster.len() {
            certificates.issue(cluster, node).await;
        }
        certificates
    }

    /// Creates another authority, with another certificate for each node.
    pub async fn create_next(&self, cluster: &Cluster) -> Self {
        Self::create_in(cluster, format!("{}-next", self.folder)).await
    }

    /// Replaces the files of a node with those of another authority.
    pub fn replace(&self, node: &str, next: &Self) {
        for kind in ["key", "pem"] {
            let file = |folder: &str| format!("{folder}/{node}.{kind}");
            fs::copy(file(&next.folder), file(&self.folder)).expect("copy a certificate");
        }
    }

    async fn issue(&self, cluster: &Cluster, node: usize) {
        let arguments = ["issue", cluster.name(node), "--host", "127.0.0.1"];
        self.run(cluster, &arguments).await;
    }

    async fn run(&self, cluster: &Cluster, arguments: &[&str]) {
        let line = [&["access", "ca"], arguments, &["--dir", &self.folder]].concat();
        let output = cluster.tool(0, &line).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }

    /// The folder, for the option `--certificates` of `abidectl`.
    pub fn folder(&self) -> &str {
        &self.folder
    }

    /// The environment variables that make a node use its certificate.
    pub fn variables(&self, node: &str, mode: &str) -> Vec<(String, String)> {
        let file = |name: &str| format!("{}/{name}", self.folder);
        let variables = [
            ("ABIDE_TLS__MODE", mode.to_owned()),
            ("ABIDE_TLS__CERTIFICATE_FILE", file(&format!("{node}.pem"))),
            ("ABIDE_TLS__KEY_FILE", file(&format!("{node}.key"))),
            ("ABIDE_TLS__AUTHORITY_FILE", file("ca.pem")),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        variables.to_vec()
    }

    /// The certificate of the authority, in PEM format.
    pub fn authority(&self) -> Vec<u8> {
        fs::read(Path::new(&self.folder).join("ca.pem")).expect("the authority has a certificate")
    }

    /// A client that trusts the authority.
    pub fn client(&self, deadline: Duration) -> Api {
        Api::with_authority(deadline, &self.authority())
    }

    /// Like [`Certificates::client`], for tests that write the bytes of a connection themselves.
    pub fn connector(&self) -> TlsConnector {
        let mut roots = rustls::RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(&self.authority()) {
            let certificate = certificate.expect("the authority has a certificate");
            roots.add(certificate).expect("the certificate is valid");
        }
        #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
        let provider = rustls::crypto::ring::default_provider();
        let config = rustls::ClientConfig::builder_with_provider(provider.into());
        let config = config.with_safe_default_protocol_versions().expect("ring supports the default versions");
        let config = config.with_root_certificates(roots);
        TlsConnector::from(Arc::new(config.with_no_client_auth()))
    }

    /// Runs `abidectl` with the certificate of the operator against a node. Panics if it fails. Returns its output.
    pub async fn operate(&self, cluster: &Cluster, arguments: &[&str]) -> String {
        let arguments = [&["--certificates", self.folder()], arguments].concat();
        let output = cluster.tool(0, &arguments).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        output.stdout.trim().to_owned()
    }
}
