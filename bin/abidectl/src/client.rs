//! The connection to a node.
//!
//! Start at [`Node::connect`], which uses the first address that responds. All other requests go through the same node.

use std::future::poll_fn;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_rpc::proto::cluster::cluster_client::ClusterClient;
use abide_rpc::proto::cluster::{ClusterStatus, DescribeCluster, GetDocument, GetDocumentReply, GetLogs, LogEntry};
use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_rpc::proto::metadata::{ProvisionRequest, ProvisionSpec, provision_reply};
use abide_rpc::proto::operations::operations_client::OperationsClient;
use abide_rpc::proto::recovery::recovery_client::RecoveryClient;
use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;
use abide_tls::{CertificateFiles, Certificates, connect_channel_as_client};
use abide_types::root_cause;
use http_body_util::{BodyExt as _, Limited};
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};

use crate::cli::Target;
use crate::failure::Failure;

/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// How long `provision` waits for nodes that do not answer, and the pause between two attempts.
const PROVISION_WAIT_MAX: Duration = Duration::from_secs(300);
const PROVISION_RETRY_AFTER: Duration = Duration::from_millis(250);
/// How long `provision` then waits for the node to start, and how often it asks.
const START_WAIT_MAX: Duration = Duration::from_secs(60);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The status in the health report of a node that has not started all its roles.
const STARTING: &str = "StartingUp";

/// A connected node.
pub(crate) struct Node {
    address: String,
    channel: Channel,
    target: Target,
}

impl Node {
    /// Connects to the first address that responds.
    pub(crate) async fn connect(target: &Target) -> Result<Self, Failure> {
        let certificates = match &target.certificates {
            Some(folder) => Some(load_certificates(folder).await?),
            None => None,
        };
        let mut tried = Vec::new();
        for address in &target.address {
            let endpoint =
                endpoint(address)?.connect_timeout(target.connect_timeout()).timeout(target.request_timeout());
            let connected = match &certificates {
                Some(certificates) => connect_channel_as_client(&endpoint, Arc::clone(certificates)).await,
                None => endpoint.connect().await,
            };
            match connected {
                Ok(channel) => {
                    let address = address.trim().to_owned();
                    return Ok(Self { address, channel, target: target.clone() });
                }
                Err(error) => tried.push(format!("{address}: {}", root_cause(&error))),
            }
        }
        Err(Failure::Unreachable { tried })
    }

    /// The options of this connection.
    pub(crate) fn target(&self) -> &Target {
        &self.target
    }

    pub(crate) fn recovery(&self) -> RecoveryClient<Channel> {
        RecoveryClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    /// The address as the user wrote it.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) async fn describe(&self) -> Result<ClusterStatus, Failure> {
        let mut client = self.cluster();
        self.reply(client.describe(DescribeCluster { with_load: false }).await)
    }

    pub(crate) async fn logs(&self, partitions: &[u32]) -> Result<Vec<LogEntry>, Failure> {
        let partitions = partitions.to_vec();
        let answer = self.cluster().logs(GetLogs { partitions }).await;
        Ok(self.reply(answer)?.logs)
    }

    pub(crate) async fn document(&self, key: String, linearizable: bool) -> Result<GetDocumentReply, Failure> {
        let answer = self.cluster().document(GetDocument { key, linearizable }).await;
        self.reply(answer)
    }

    /// The health report of this node.
    pub(crate) async fn health(&self) -> Result<serde_json::Value, Failure> {
        let request = http::Request::get("/health").body(tonic::body::Body::empty());
        let request = request.map_err(|error| self.refused(error.to_string()))?;
        let mut channel = self.channel.clone();
        let lost = |error: &dyn std::error::Error| Failure::Unreachable {
            tried: vec![format!("{}: {}", self.address, root_cause(error))],
        };
        let sent = poll_fn(|context| channel.poll_ready(context)).await;
        sent.map_err(|error| lost(&error))?;
        let answer = channel.call(request).await.map_err(|error| lost(&error))?;
        let body = Limited::new(answer.into_body(), MAX_RESPONSE_BYTES).collect();
        let body = body.await.map_err(|error| lost(&*error))?.to_bytes();
        serde_json::from_slice(&body)
            .map_err(|_| self.refused("invalid health report; check that this is a node port".to_owned()))
    }

    /// Creates a cluster and returns its fingerprint, once the node accepts commands for it.
    pub(crate) async fn provision(&self, spec: ProvisionSpec) -> Result<u64, Failure> {
        let mut client = MetadataClient::new(self.channel.clone());
        let request = ProvisionRequest { spec: Some(spec) };
        let until = Instant::now() + PROVISION_WAIT_MAX;
        let mut has_waited = false;
        let outcome = loop {
            match self.reply(client.provision(request.clone()).await)?.outcome {
                Some(provision_reply::Outcome::Waiting(detail)) if Instant::now() < until => {
                    if !std::mem::replace(&mut has_waited, true) {
                        abide_terminal::note!("waiting for all nodes in `metadata-client.addresses`: {}", detail);
                    }
                    tokio::time::sleep(PROVISION_RETRY_AFTER).await;
                }
                outcome => break outcome,
            }
        };
        match outcome {
            Some(provision_reply::Outcome::Waiting(detail)) => Err(Failure::Operation {
                detail: format!("cannot create a cluster, because a node may have one: {detail}"),
                hint: "start all nodes in `metadata-client.addresses`, or remove their addresses".to_owned(),
                misused: false,
            }),
            Some(provision_reply::Outcome::Provisioned(fingerprint)) => {
                self.wait_until_started().await;
                Ok(fingerprint)
            }
            Some(provision_reply::Outcome::AlreadyProvisioned(fingerprint)) => {
                Err(Failure::AlreadyProvisioned { fingerprint })
            }
            Some(provision_reply::Outcome::Invalid(detail)) => Err(self.refused(detail)),
            None => Err(self.refused("unknown response; use the abidectl of the same version".to_owned())),
        }
    }

    /// Waits until the node has joined its cluster and started its roles. Partitions can need other nodes, so it does
    /// not wait for those. The cluster exists in any case, so a node that does not start causes only a warning.
    async fn wait_until_started(&self) {
        let until = Instant::now() + START_WAIT_MAX;
        while self.health().await.is_ok_and(|report| report["status"] == STARTING) {
            if Instant::now() >= until {
                abide_terminal::note!("warning: the node is still starting; `abidectl health` shows why");
                return;
            }
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    }

    /// The service that changes the cluster. [`Node::reply`] converts its errors.
    pub(crate) fn operations(&self) -> OperationsClient<Channel> {
        OperationsClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    /// The service for snapshots and backups.
    pub(crate) fn snapshots(&self) -> SnapshotsClient<Channel> {
        SnapshotsClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_BYTES)
    }

    /// The connection, for other services.
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// The message in a response of this node.
    pub(crate) fn reply<T>(&self, answer: tonic::Result<tonic::Response<T>>) -> Result<T, Failure> {
        answer.map(tonic::Response::into_inner).map_err(|status| self.failure(&status))
    }

    /// Converts an error of this node.
    pub(crate) fn failure(&self, status: &tonic::Status) -> Failure {
        Failure::of(&self.address, status)
    }

    /// An error in a response of this node.
    pub(crate) fn refused(&self, detail: String) -> Failure {
        Failure::Refused { address: self.address.clone(), detail }
    }
}

/// Reads the certificates of an operator, which `abidectl access ca init` creates.
pub(crate) async fn load_certificates(folder: &Path) -> Result<Arc<Certificates>, Failure> {
    let files = CertificateFiles {
        certificate: folder.join("operator.pem"),
        key: folder.join("operator.key"),
        authority: folder.join("ca.pem"),
    };
    let loaded = Certificates::load(files).await;
    loaded.map(Arc::new).map_err(Failure::Certificates)
}

/// Parses `http://host:port` or `host:port`.
fn endpoint(address: &str) -> Result<Endpoint, Failure> {
    let fail = |detail: String| Failure::Address { address: address.trim().to_owned(), detail };
    let url = abide_input::address::url(address).map_err(|error| fail(error.to_string()))?;
    match url.scheme_str() {
        Some("http") => Ok(Endpoint::from(url)),
        _ => Err(fail("the scheme must be http; use `--certificates` for TLS".to_owned())),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_lack_the_scheme_but_not_the_host() {
        assert_eq!(endpoint("node1:5122").unwrap().uri().to_string(), "http://node1:5122/");
        assert!(endpoint(" http://node1:5122/").is_ok());
        for wrong in ["", "https://node1:5122", "http://", "a b"] {
            assert!(matches!(endpoint(wrong), Err(Failure::Address { .. })), "{wrong}");
        }
    }
}
