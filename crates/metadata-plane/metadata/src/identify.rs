//! Requests the identity of metadata servers. Start at [`identify_at`].

use std::collections::BTreeSet;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_types::Pedigree;

use crate::options::MetadataOptions;
use crate::transport::{Channels, host_and_port, request};

/// The identity of the server at an address.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) address: String,
    /// Whether the address is in the configuration of the caller.
    pub(crate) is_listed: bool,
    pub(crate) reply: pb::IdentifyReply,
}

impl Answer {
    pub(crate) fn pedigree(&self) -> Pedigree<u64> {
        pedigree(self.reply.fingerprint, &self.reply.former, self.reply.origin.as_ref())
    }
}

/// The past of a cluster, from the fields of a message.
pub(crate) fn pedigree(fingerprint: u64, former: &[u64], origin: Option<&pb::Origin>) -> Pedigree<u64> {
    let sources = origin.into_iter().flat_map(|origin| origin.ancestors.iter().chain([&origin.fingerprint]));
    Pedigree { fingerprint, former: former.to_vec(), sources: sources.copied().collect() }
}

/// The extension of a request at [`InquiryOnly::PATH`] whose sender is not trusted. The server tells its identity, and
/// ignores what the request claims.
#[derive(Debug, Clone, Copy)]
pub struct InquiryOnly;

impl InquiryOnly {
    /// The only method that such a sender may call.
    pub const PATH: &str = "/abide.metadata.Metadata/Identify";
}

/// Why a server has not told its identity. The texts contain its address.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdentifyError {
    /// It runs, but does not trust the caller.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
}

/// Asks the server at `address` for its identity. A `fingerprint` of 0 is not sent, so that servers of any cluster
/// answer. A node without a metadata server then yields an empty reply.
pub(crate) async fn identify_at(
    channels: &Channels,
    address: &str,
    fingerprint: u64,
    message: pb::IdentifyRequest,
    timeout: Duration,
) -> Result<pb::IdentifyReply, IdentifyError> {
    let target = host_and_port(address);
    let asked = async {
        let mut client = channels.metadata(target).await.map_err(IdentifyError::Failed)?;
        client.identify(request(message, fingerprint, timeout)).await.map(tonic::Response::into_inner).or_else(
            |status| {
                // A node without a metadata server.
                if status.code() == tonic::Code::Unimplemented && fingerprint == 0 {
                    return Ok(pb::IdentifyReply::default());
                }
                channels.forget_if_broken(target, &status);
                let detail = format!("{address}: {}", status.message());
                Err(match status.code() {
                    tonic::Code::Unauthenticated => IdentifyError::Refused(detail),
                    _ => IdentifyError::Failed(detail),
                })
            },
        )
    };
    abide_clock::timeout(timeout, asked)
        .await
        .unwrap_or_else(|_| Err(IdentifyError::Failed(format!("{address} did not respond within {timeout:?}"))))
}

/// Asks all `addresses` at once, whichever cluster they belong to. Returns the answers that arrive within `timeout`.
pub(crate) async fn ask_all(
    channels: &Channels,
    options: &MetadataOptions,
    addresses: BTreeSet<String>,
    message_for: impl Fn(&str) -> pb::IdentifyRequest,
    timeout: Duration,
) -> Vec<Answer> {
    let asked = addresses.into_iter().map(|address| {
        let message = message_for(&address);
        async move {
            let reply = identify_at(channels, &address, 0, message, timeout).await.ok()?;
            Some(Answer { is_listed: options.lists(&address), address, reply })
        }
    });
    let asked: Vec<_> = asked.collect();
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
