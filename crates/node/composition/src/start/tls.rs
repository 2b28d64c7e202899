//! Reads the certificates of the node.

use std::sync::Arc;

use abide_config::{Config, TlsMode};
use abide_supervisor::spawn;
use abide_tls::{CertificateFiles, Certificates, Tls};
use tokio_util::sync::CancellationToken;

use crate::error::NodeError;

/// The TLS settings, or `None` if TLS is off. Changed files are read again until `stop`.
pub(super) async fn load(config: &Config, stop: &CancellationToken) -> Result<Option<Arc<Tls>>, NodeError> {
    let mode = match config.tls.mode {
        TlsMode::Off => return Ok(None),
        TlsMode::Accept => abide_tls::TlsMode::Accept,
        TlsMode::Required => abide_tls::TlsMode::Required,
    };
    let files = CertificateFiles {
        certificate: config.tls.certificate_file.clone().unwrap_or_default(),
        key: config.tls.key_file.clone().unwrap_or_default(),
        authority: config.tls.authority_file.clone().unwrap_or_default(),
    };
    let certificates = Arc::new(Certificates::load(files).await?);
    let tls = Tls::new(mode, &config.cluster_name, Arc::clone(&certificates))?;
    let following = stop.clone();
    let follow = async move { certificates.follow(following).await };
    spawn("certificates", stop, follow);
    Ok(Some(Arc::new(tls)))
}
