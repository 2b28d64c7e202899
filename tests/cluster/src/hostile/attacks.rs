//! The list of attacks. Start at [`Attack::run`].

use rand::RngExt as _;

use super::attacker::{Attacker, Outcome};

/// A kind of attack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Attack {
    /// Random bytes and invalid requests.
    Noise,
    /// Connections that send nothing, or begin a handshake.
    Silence,
    /// Many TLS handshakes.
    Handshakes,
    /// Requests that arrive one byte a second.
    SlowWriter,
    /// Clients that hardly read the response.
    SlowReader,
    /// Headers without an end.
    HugeHeaders,
    /// Bodies beyond the limit.
    HugeBody,
    /// Frames that cost the server more than the client.
    Http2Flood,
    /// Streams that do not allow the server to send.
    Http2Stall,
    /// Deeply nested JSON.
    NestedJson,
    /// Expensive queries.
    Sql,
    /// Revoked, truncated and unknown tokens.
    WrongToken,
    /// Invalid records for the ingestion API.
    Ingestion,
    /// Invalid messages to the gRPC services of the node port.
    NodeServices,
    /// Invalid messages from another node.
    NodeFrames,
}

impl Attack {
    /// All attacks.
    pub const ALL: [Attack; 15] = [
        Attack::Noise,
        Attack::Silence,
        Attack::Handshakes,
        Attack::SlowWriter,
        Attack::SlowReader,
        Attack::HugeHeaders,
        Attack::HugeBody,
        Attack::Http2Flood,
        Attack::Http2Stall,
        Attack::NestedJson,
        Attack::Sql,
        Attack::WrongToken,
        Attack::Ingestion,
        Attack::NodeServices,
        Attack::NodeFrames,
    ];

    /// The name.
    pub fn name(self) -> String {
        format!("{self:?}")
    }

    pub(super) fn choose(attacker: &mut Attacker, among: &[Attack]) -> Attack {
        among[attacker.random.random_range(0..among.len())]
    }

    pub(super) async fn run(self, attacker: &mut Attacker) -> Outcome {
        match self {
            Attack::Noise => attacker.send_noise().await,
            Attack::Silence => attacker.occupy().await,
            Attack::Handshakes => attacker.shake_hands().await,
            Attack::SlowWriter => attacker.write_slowly().await,
            Attack::SlowReader => attacker.read_slowly().await,
            Attack::HugeHeaders => attacker.send_huge_headers().await,
            Attack::HugeBody => attacker.send_huge_body().await,
            Attack::Http2Flood => attacker.flood_http2().await,
            Attack::Http2Stall => attacker.stall_http2().await,
            Attack::NestedJson => attacker.nest().await,
            Attack::Sql => attacker.query().await,
            Attack::WrongToken => attacker.present_wrong_token().await,
            Attack::Ingestion => attacker.ingest().await,
            Attack::NodeServices => attacker.call_node_services().await,
            Attack::NodeFrames => attacker.send_frames().await,
        }
    }
}
