//! Decides who may do everything at the node port: a client with a certificate, or, unless TLS is required, one at an
//! address that the node [admits](peers).

use abide_access::Untrusted;
use abide_listener::ClientInfo;
use abide_metadata::InquiryOnly;
use abide_node_status::peers::{self, is_replaced_server};
use abide_node_status::state::NodeState;
use abide_tls::Role;
use http::{HeaderMap, Request};

/// The services that nodes call before they have joined.
const METADATA_SERVICES: &str = "/abide.metadata.";

/// Why a client may not use the node port.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("a client certificate is required; `abidectl access ca issue NAME` creates one")]
    NoCertificate,
    #[error(
        "{0}: run `abidectl` on a node or with a certificate; or add the address to `trusted-networks`, or a new node to \
         `metadata-client.addresses`, on each member, and reload their configuration with SIGHUP"
    )]
    Untrusted(Untrusted),
}

/// What the sender of a request may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admitted {
    Fully,
    /// See [`InquiryOnly`].
    ToInquire,
}

/// Checks a connection for the messages between nodes, or for their tunnels.
pub(super) async fn admit_node(state: &NodeState, client: &ClientInfo) -> Result<(), Refusal> {
    if client.role() == Some(Role::Node) {
        return Ok(());
    }
    require_no_certificate(state)?;
    let checked = peers::check(state, client.address, &HeaderMap::new()).await;
    checked.map_err(|peer| refuse_node(state, peer))
}

/// Checks a request of a node or an operator.
pub(super) async fn admit_request(
    state: &NodeState,
    client: &ClientInfo,
    request: &Request<()>,
) -> Result<Admitted, Refusal> {
    if client.role().is_some() {
        return Ok(Admitted::Fully);
    }
    require_no_certificate(state)?;
    let path = request.uri().path();
    match peers::check(state, client.address, request.headers()).await {
        Ok(()) => Ok(Admitted::Fully),
        Err(Untrusted::Address(ip)) if path == InquiryOnly::PATH && is_replaced_server(state, ip).await => {
            Ok(Admitted::ToInquire)
        }
        Err(peer) if path.starts_with(METADATA_SERVICES) => Err(refuse_node(state, peer)),
        Err(peer) => Err(Refusal::Untrusted(peer)),
    }
}

fn require_no_certificate(state: &NodeState) -> Result<(), Refusal> {
    if state.tls.as_ref().is_some_and(|tls| tls.is_required()) { Err(Refusal::NoCertificate) } else { Ok(()) }
}

fn refuse_node(state: &NodeState, peer: Untrusted) -> Refusal {
    if let Untrusted::Address(ip) = peer {
        state.admission.note_refused_node(ip);
    }
    Refusal::Untrusted(peer)
}
