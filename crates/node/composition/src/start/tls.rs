//! Reads the certificates of the node, again when they change.

use std::sync::Arc;

use abide_config::{Config, TlsMode};
use abide_node_status::joining::has_peers;
use abide_node_status::state::NodeState;
use abide_supervisor::spawn;
use abide_tls::{CertificateFiles, Certificates, Tls};
use tokio_util::sync::CancellationToken;

use crate::error::NodeError;

/// The TLS settings, or `None` if TLS is off.
pub(super) async fn load(config: &Config) -> Result<Option<Arc<Tls>>, NodeError> {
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
    let tls = Tls::new(mode, &config.cluster_name, certificates)?;
    Ok(Some(Arc::new(tls)))
}

/// Checks and reloads the certificates until `stop`. The databases must be open, because they know the node's peers.
pub(super) fn follow(state: &Arc<NodeState>, stop: &CancellationToken) {
    let Some(tls) = state.tls.clone() else {
        return;
    };
    let state = Arc::clone(state);
    let following = stop.clone();
    let follow = async move { tls.follow(&state.config.node_name, || has_peers(&state), following).await };
    spawn("certificates", stop, follow);
}
