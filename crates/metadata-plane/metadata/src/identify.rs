//! Requests the identity of metadata servers, and detects that a cluster was recovered without the
//! caller. Start at [`identify_at`].

use std::time::Duration;

use abide_rpc::proto::metadata as pb;

use crate::transport::{Channels, host_and_port, request};

/// Asks the server at `address` for its identity. A `fingerprint` of 0 is not sent, so that servers of any cluster
/// answer. A node without a metadata server then yields an empty reply. Errors contain the address.
pub(crate) async fn identify_at(
    channels: &Channels,
    address: &str,
    fingerprint: u64,
    message: pb::IdentifyRequest,
    timeout: Duration,
) -> Result<pb::IdentifyReply, String> {
    let target = host_and_port(address);
    let asked = async {
        let mut client = channels.metadata(target).await?;
        client.identify(request(message, fingerprint, timeout)).await.map(tonic::Response::into_inner).or_else(
            |status| {
                // A node without a metadata server.
                if status.code() == tonic::Code::Unimplemented && fingerprint == 0 {
                    return Ok(pb::IdentifyReply::default());
                }
                channels.forget_if_broken(target, &status);
                Err(format!("{address}: {}", status.message()))
            },
        )
    };
    abide_clock::timeout(timeout, asked)
        .await
        .unwrap_or_else(|_| Err(format!("{address} did not respond within {timeout:?}")))
}

/// What `reply` says about the recoveries of its cluster.
pub(crate) fn recovered_cluster(reply: &pb::IdentifyReply) -> pb::RecoveredCluster {
    pb::RecoveredCluster {
        fingerprint: reply.fingerprint,
        former: reply.former.clone(),
        addresses: reply.servers.iter().map(|server| server.address.clone()).collect(),
    }
}

/// Whether `recovered` once had `fingerprint`. If so, it was recovered without the nodes that still have it.
pub(crate) fn supersedes(recovered: &pb::RecoveredCluster, fingerprint: u64) -> bool {
    fingerprint != 0 && recovered.former.contains(&fingerprint)
}

/// The error message when a running node learns about the recovery.
pub(crate) fn superseded_by(recovered: &pb::RecoveredCluster) -> String {
    format!(
        "the cluster was recovered without this node and now has the fingerprint {:016x}; \
         restart this node to join it again",
        recovered.fingerprint
    )
}
