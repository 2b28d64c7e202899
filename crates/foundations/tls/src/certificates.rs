//! Reads certificates from files, again when they change. Start at [`Certificates::load`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_input::pem::{self, PemError};
use abide_renewal::{Renewable, Unreadable};
use parking_lot::RwLock;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ServerSessionMemoryCache, WebPkiClientVerifier};
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig};

use crate::defect::{Defect, Holder, Verifiers};
use crate::expiry::Lifetimes;

/// Sessions that clients can resume without a complete handshake. A port accepts as many connections.
const SESSIONS_MAX: usize = 4_096;

/// The files of one node or operator, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by those that connect it with the authority.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The certificates of the authorities that sign those of nodes and operators.
    pub authority: PathBuf,
}

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The operating system reported an error.
    #[error("cannot read {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file has another format.
    #[error("{} contains no {expected} in PEM format", path.display())]
    Format {
        /// The file.
        path: PathBuf,
        /// The expected content.
        expected: &'static str,
    },
    /// A certificate is damaged or not supported, or does not match its key.
    #[error("cannot use {}: {reason}", path.display())]
    Unusable {
        /// The file with the certificate.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The name of the cluster is too long for a DNS name, or has other characters.
    #[error("the cluster name '{name}' cannot be part of a certificate")]
    Cluster {
        /// The name.
        name: String,
    },
}

impl From<Unreadable> for CertificateError {
    fn from(Unreadable { path, source }: Unreadable) -> Self {
        Self::Unreadable { path, source }
    }
}

/// What is wrong with the files of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateProblem {
    /// The file and its defect.
    pub reason: String,
    /// Whether the node uses the defective certificate. Otherwise it uses the former one until it restarts.
    pub is_in_use: bool,
}

/// The last usable certificates that the files have contained.
pub struct Certificates {
    files: CertificateFiles,
    /// What the files contain. It replaces `loaded` if the other nodes would accept it.
    offered: Renewable<Loaded>,
    loaded: RwLock<Loaded>,
    problem: RwLock<Option<CertificateProblem>>,
}

#[derive(Clone)]
struct Loaded {
    content: Content,
    lifetimes: Lifetimes,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    chain: Vec<CertificateDer<'static>>,
    server_verifier: Arc<WebPkiServerVerifier>,
    client_verifier: Arc<dyn ClientCertVerifier>,
}

impl Loaded {
    fn check(&self, holder: Holder<'_>) -> Result<(), Defect> {
        holder.check(&self.chain, &Verifiers { of_servers: &*self.server_verifier, of_clients: &*self.client_verifier })
    }
}

#[derive(Clone, PartialEq, Eq)]
struct Content {
    certificate: Vec<u8>,
    key: Vec<u8>,
    authority: Vec<u8>,
}

impl Certificates {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is missing or invalid.
    pub async fn load(files: CertificateFiles) -> Result<Self, CertificateError> {
        let paths = vec![files.certificate.clone(), files.key.clone(), files.authority.clone()];
        let named = files.clone();
        let parse = move |contents: &[Vec<u8>]| {
            let [certificate, key, authority] = [0, 1, 2].map(|index| contents[index].clone());
            configure(&named, Content { certificate, key, authority })
        };
        let offered = blocking(move || Renewable::load("the certificates", paths, parse)).await?;
        let loaded = Loaded::clone(&offered.get().expect("the files were usable"));
        Ok(Self { files, offered, loaded: RwLock::new(loaded), problem: RwLock::new(None) })
    }

    /// Reads the files again, and records their problem. `holder` is `None` if the node has no peers.
    ///
    /// The certificate is checked even if the files are unchanged, because the time decides whether it is valid.
    pub(crate) async fn reload(&self, holder: Option<Holder<'_>>) {
        let offered = self.offered.clone();
        blocking(move || offered.renew()).await;
        let problem = match self.offered.problem().map_or_else(|| self.offered.get(), Err) {
            Ok(offered) => self.choose(Loaded::clone(&offered), holder),
            Err(reason) => Some(CertificateProblem { reason, is_in_use: false }),
        };
        let before = std::mem::replace(&mut *self.problem.write(), problem.clone());
        // Once, because the files can stay invalid for a long time.
        if problem == before {
            return;
        }
        match problem {
            Some(CertificateProblem { reason, is_in_use: true }) => {
                tracing::error!(error = reason, "the certificate is invalid; new connections between nodes will fail");
            }
            Some(CertificateProblem { reason, is_in_use: false }) => {
                tracing::error!(error = reason, "cannot reload the certificates; the former ones stay in use");
            }
            None => tracing::info!("the certificates are valid again"),
        }
    }

    /// Uses the `offered` certificate, unless it has a defect and the former one has none.
    ///
    /// The offered authorities apply in both cases. A defective certificate must not keep a removed authority trusted,
    /// or keep a new one out.
    fn choose(&self, offered: Loaded, holder: Option<Holder<'_>>) -> Option<CertificateProblem> {
        let check = |loaded: &Loaded| holder.map_or(Ok(()), |holder| loaded.check(holder));
        let Err(defect) = check(&offered) else {
            self.install(offered);
            return None;
        };
        let former = Content { authority: offered.content.authority.clone(), ..self.loaded.read().content.clone() };
        let former = configure(&self.files, former).ok().filter(|former| check(former).is_ok());
        let is_in_use = former.is_none();
        self.install(former.unwrap_or(offered));
        let reason = format!("other nodes reject {}: {defect}", self.files.certificate.display());
        Some(CertificateProblem { reason, is_in_use })
    }

    fn install(&self, next: Loaded) {
        let mut loaded = self.loaded.write();
        if loaded.content != next.content {
            *loaded = next;
            tracing::info!("reloaded the certificates");
        }
    }

    /// What was wrong with the files when they were last read again.
    pub fn problem(&self) -> Option<CertificateProblem> {
        self.problem.read().clone()
    }

    /// When the certificates in use expire.
    pub fn lifetimes(&self) -> Lifetimes {
        self.loaded.read().lifetimes
    }

    pub(crate) fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.loaded.read().server)
    }

    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.loaded.read().client)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        // The runtime is shutting down, and drops this task too.
        Err(error) if error.is_cancelled() => std::future::pending().await,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

fn configure(files: &CertificateFiles, content: Content) -> Result<Loaded, CertificateError> {
    let chain = certificates(&files.certificate, &content.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&content.key)
        .map_err(|_| CertificateError::Format { path: files.key.clone(), expected: "private key" })?;
    let unusable = |reason: &dyn std::fmt::Display| CertificateError::Unusable {
        path: files.certificate.clone(),
        reason: reason.to_string(),
    };
    let mut roots = RootCertStore::empty();
    let authorities = certificates(&files.authority, &content.authority)?;
    let lifetimes = Lifetimes::of(&chain, &authorities);
    for authority in authorities {
        roots.add(authority).map_err(|error| unusable(&error))?;
    }
    let provider = Arc::new(provider());
    let roots = Arc::new(roots);
    // Clients of the ingress have no certificate.
    let client_verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
        .allow_unauthenticated()
        .build()
        .map_err(|error| unusable(&error))?;
    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_client_cert_verifier(Arc::clone(&client_verifier))
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(|error| unusable(&error))?;
    // Otherwise most clients choose AES with 256 bits, which is slower.
    server.ignore_client_order = true;
    server.session_storage = ServerSessionMemoryCache::new(SESSIONS_MAX);
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let server_verifier = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&provider))
        .build()
        .map_err(|error| unusable(&error))?;
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_webpki_verifier(Arc::clone(&server_verifier))
        .with_client_auth_cert(chain.clone(), key)
        .map_err(|error| unusable(&error))?;
    Ok(Loaded {
        content,
        lifetimes,
        server: Arc::new(server),
        client: Arc::new(client),
        chain,
        server_verifier,
        client_verifier,
    })
}

/// The algorithms, the fastest cipher for this processor first.
fn provider() -> CryptoProvider {
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let mut provider = ring::default_provider();
    let fastest =
        if has_aes() { CipherSuite::TLS13_AES_128_GCM_SHA256 } else { CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 };
    let suites = &mut provider.cipher_suites;
    suites.sort_by_key(|suite| suite.suite() != fastest);
    provider
}

/// Whether the processor has instructions for AES.
#[cfg(target_arch = "x86_64")]
fn has_aes() -> bool {
    std::arch::is_x86_feature_detected!("aes")
}

#[cfg(target_arch = "aarch64")]
fn has_aes() -> bool {
    std::arch::is_aarch64_feature_detected!("aes")
}

#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn has_aes() -> bool {
    false
}

fn certificates(path: &Path, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    pem::certificates(content).map_err(|error| match error {
        PemError::Empty => CertificateError::Format { path: path.to_owned(), expected: "certificate" },
        _ => CertificateError::Unusable { path: path.to_owned(), reason: error.to_string() },
    })
}
