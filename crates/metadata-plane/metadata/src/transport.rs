//! Connections to metadata servers, and the headers that identify the intended recipient of a call.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata::metadata_client::MetadataClient;
use abide_rpc::proto::metadata::raft_client::RaftClient;
use abide_types::NodeId;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tonic::{Code, Request, Status};

use crate::connector::{Channel, Connector};
use crate::options::MetadataOptions;

/// The header with the cluster's fingerprint.
pub(crate) const FINGERPRINT_HEADER: &str = "abide-fingerprint";

/// The header with the target of a raft call, because an address may have been reassigned to
/// another server.
pub(crate) const TARGET_HEADER: &str = "abide-target";

/// Removes the scheme and everything after the port from an address.
pub fn host_and_port(address: &str) -> &str {
    let rest = address.strip_prefix("http://").or_else(|| address.strip_prefix("https://")).unwrap_or(address);
    rest.split('/').next().unwrap_or(rest)
}

impl MetadataOptions {
    /// Whether `address`, which is `host:port`, is one of the configured addresses.
    pub(crate) fn lists(&self, address: &str) -> bool {
        self.addresses.iter().any(|listed| host_and_port(listed) == address)
    }
}

/// Connections by address, opened on first use.
pub(crate) struct Channels {
    connector: Arc<dyn Connector>,
    connect_timeout: Duration,
    message_bytes_max: usize,
    by_address: Mutex<HashMap<String, Connection>>,
}

/// A connection that is open or being opened.
enum Connection {
    Made(Channel),
    /// The connection is being opened by a task of its own, which outlives the call that started it. Votes and
    /// heartbeats time out after a fraction of a second. On a busy machine, they would never complete if each had to
    /// open a new connection.
    Connecting(Connecting),
}

type Connecting = Shared<BoxFuture<'static, Result<Channel, String>>>;

impl Channels {
    pub(crate) fn new(options: &MetadataOptions) -> Self {
        Self {
            connector: Arc::clone(&options.connector),
            connect_timeout: options.connect_timeout,
            message_bytes_max: options.message_bytes_max,
            by_address: Mutex::new(HashMap::new()),
        }
    }

    /// Returns the connection to `address`, and opens it if necessary. An error means that no request was sent.
    pub(crate) async fn connect(&self, address: &str) -> Result<Channel, String> {
        let connecting = {
            let mut connections = self.by_address.lock();
            match connections.get(address) {
                Some(Connection::Made(channel)) => return Ok(channel.clone()),
                // Join the attempt in progress. If it failed while no call was waiting for it, its error is stale, so
                // try again.
                Some(Connection::Connecting(connecting)) if !matches!(connecting.peek(), Some(Err(_))) => {
                    connecting.clone()
                }
                _ => {
                    let connecting = self.make(address);
                    let connection = Connection::Connecting(connecting.clone());
                    connections.insert(address.to_owned(), connection);
                    connecting
                }
            }
        };
        let made = connecting.clone().await;
        let mut connections = self.by_address.lock();
        if let Some(connection) = connections.get_mut(address)
            && matches!(connection, Connection::Connecting(current) if current.ptr_eq(&connecting))
        {
            match &made {
                Ok(channel) => *connection = Connection::Made(channel.clone()),
                Err(_) => {
                    connections.remove(address);
                }
            }
        }
        made
    }

    fn make(&self, address: &str) -> Connecting {
        let address = host_and_port(address).to_owned();
        let connector = Arc::clone(&self.connector);
        let within = self.connect_timeout;
        let made = tokio::spawn(async move {
            abide_clock::timeout(within, connector.connect(&address))
                .await
                .unwrap_or_else(|_| Err(format!("cannot connect to {address}: timed out")))
        });
        let made = async move {
            made.await.unwrap_or_else(|error| Err(format!("the connection attempt was aborted: {error}")))
        };
        made.boxed().shared()
    }

    /// Drops a failed connection, so that the next call opens a new one.
    pub(crate) fn forget(&self, address: &str) {
        self.by_address.lock().remove(address);
    }

    /// Drops a connection if this status shows that it is broken. The connection to a slow peer is
    /// kept, because a new one would be even slower. Keep-alive detects failed connections.
    pub(crate) fn forget_if_broken(&self, address: &str, status: &Status) {
        if !matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) {
            self.forget(address);
        }
    }

    /// Drops all connections.
    pub(crate) fn clear(&self) {
        self.by_address.lock().clear();
    }

    pub(crate) async fn metadata(&self, address: &str) -> Result<MetadataClient<Channel>, String> {
        Ok(MetadataClient::new(self.connect(address).await?)
            .max_decoding_message_size(self.message_bytes_max)
            .max_encoding_message_size(self.message_bytes_max))
    }

    pub(crate) async fn raft(&self, address: &str) -> Result<RaftClient<Channel>, String> {
        Ok(RaftClient::new(self.connect(address).await?)
            .max_decoding_message_size(self.message_bytes_max)
            .max_encoding_message_size(self.message_bytes_max))
    }
}

/// Creates a request with the fingerprint in its header, or without the header if it is 0.
pub(crate) fn request<T>(message: T, fingerprint: u64, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    if fingerprint != 0 {
        let value = format!("{fingerprint:016x}");
        if let Ok(value) = value.parse() {
            request.metadata_mut().insert(FINGERPRINT_HEADER, value);
        }
    }
    request
}

/// Sets the header with the target of a raft call.
pub(crate) fn meant_for<T>(mut request: Request<T>, target: NodeId) -> Request<T> {
    let value = tonic::metadata::MetadataValue::from(target.0);
    request.metadata_mut().insert(TARGET_HEADER, value);
    request
}

/// Rejects a call whose target is not `own`. The calls of clients name no target.
#[allow(clippy::result_large_err, reason = "tonic's handlers return a Status")]
pub(crate) fn check_target<T>(request: &Request<T>, own: Option<NodeId>) -> Result<(), Status> {
    let Some(said) = request.metadata().get(TARGET_HEADER) else {
        return Ok(());
    };
    let target = said.to_str().ok().and_then(|text| text.parse().ok());
    if target.map(NodeId) == own {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("the call is for the server {said:?}, but this is {own:?}")))
}

/// Whether a call must contain a fingerprint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fingerprint {
    Required,
    /// The caller may not know the fingerprint yet. If the call contains one, it must match.
    Optional,
}

/// Rejects a call for another cluster than `own`; 0 means that this node does not belong to a
/// cluster.
#[allow(clippy::result_large_err, reason = "tonic's handlers return a Status")]
pub(crate) fn check_fingerprint<T>(request: &Request<T>, own: u64, fingerprint: Fingerprint) -> Result<(), Status> {
    let said = match request.metadata().get(FINGERPRINT_HEADER) {
        None if fingerprint == Fingerprint::Optional => return Ok(()),
        None => {
            return Err(Status::failed_precondition(format!(
                "the header '{FINGERPRINT_HEADER}' with the cluster's fingerprint is missing"
            )));
        }
        Some(value) => value.to_str().ok().and_then(|text| u64::from_str_radix(text, 16).ok()).ok_or_else(|| {
            Status::invalid_argument(format!("invalid header '{FINGERPRINT_HEADER}': expected 16 hexadecimal digits"))
        })?,
    };
    if own == 0 {
        return Err(Status::unavailable("this node is not a member of a cluster yet"));
    }
    if said != own {
        return Err(Status::failed_precondition(format!(
            "the call is for the cluster {said:016x}, but this is {own:016x}"
        )));
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn addresses_may_have_a_scheme() {
        assert_eq!(host_and_port("n1:5122"), "n1:5122");
        assert_eq!(host_and_port("http://n1:5122/"), "n1:5122");
    }

    #[tokio::test]
    async fn a_cancelled_call_does_not_abort_the_connection_attempt() {
        // Accepts connections, but delays the handshake.
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let channels = Channels::new(&MetadataOptions::default());
        let first_call = channels.connect(&address).now_or_never();
        assert!(first_call.is_none(), "the connection is not open yet");
        let connecting = match channels.by_address.lock().get(&address) {
            Some(Connection::Connecting(connecting)) => connecting.clone(),
            _ => panic!("expected a connection that is being opened"),
        };
        let accepted = listener.accept().await.unwrap();
        assert!(channels.connect(&address).await.is_ok());
        assert!(connecting.peek().is_some(), "expected the first connection attempt");
        drop(accepted);
        let late = Status::deadline_exceeded("late");
        channels.forget_if_broken(&address, &late);
        assert!(channels.by_address.lock().contains_key(&address));
        channels.forget_if_broken(&address, &Status::unavailable("broken"));
        assert!(!channels.by_address.lock().contains_key(&address));
    }

    #[tokio::test]
    async fn a_failed_connection_is_retried() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = free.local_addr().unwrap().to_string();
        drop(free);
        let channels = Channels::new(&MetadataOptions::default());
        let refused = channels.connect(&address).await.unwrap_err();
        assert!(refused.contains(&address), "{refused}");
        let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
        let (connected, _accepted) = tokio::join!(channels.connect(&address), listener.accept());
        assert!(connected.is_ok(), "{connected:?}");
    }

    #[test]
    fn a_call_for_another_server_is_rejected() {
        let check = |target: Option<u32>, own| {
            let request = request((), 7, Duration::from_secs(1));
            let request = match target {
                Some(target) => meant_for(request, NodeId(target)),
                None => request,
            };
            check_target(&request, own).is_ok()
        };
        assert!(check(Some(3), Some(NodeId(3))));
        assert!(!check(Some(3), Some(NodeId(1))));
        assert!(!check(Some(3), None));
        assert!(check(None, Some(NodeId(1))), "the calls of clients name no target");
    }

    #[test]
    fn the_fingerprint_of_another_cluster_is_rejected() {
        let check = |own, said, mode| {
            check_fingerprint(&request((), said, Duration::from_secs(1)), own, mode).map_err(|status| status.code())
        };
        use tonic::Code;
        assert_eq!(check(7, 7, Fingerprint::Required), Ok(()));
        assert_eq!(check(7, 0, Fingerprint::Optional), Ok(()));
        assert_eq!(check(7, 0, Fingerprint::Required), Err(Code::FailedPrecondition));
        assert_eq!(check(7, 8, Fingerprint::Optional), Err(Code::FailedPrecondition));
        assert_eq!(check(0, 8, Fingerprint::Required), Err(Code::Unavailable));
    }
}
