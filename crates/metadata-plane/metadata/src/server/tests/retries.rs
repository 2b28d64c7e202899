//! What a client reports after several attempts to commit a transaction.

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::machine::{Machine, simulate};
use super::network::Network;
use crate::{Channel, ChannelError, CommitError, Connector, Metadata, MetadataOptions, Txn};

/// Fails each commit, and passes other calls to the server `n1`.
#[derive(Debug, Clone)]
struct FailedCommits {
    network: Arc<Network>,
    /// The answer to the first attempt; `None` for silence.
    first: Option<Code>,
    later: Code,
    was_asked: Arc<AtomicBool>,
}

impl Connector for FailedCommits {
    fn connect(&self, _: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let sender = self.clone();
        let send = tower::service_fn(move |request| sender.clone().send(request));
        Box::pin(ready(Ok(Channel::new(send))))
    }
}

impl FailedCommits {
    async fn send(self, request: Request<Body>) -> Result<Response<Body>, ChannelError> {
        if !request.uri().path().ends_with("/Commit") {
            let routes = self.network.servers.lock()["n1"].clone();
            return routes.oneshot(request).await.map_err(ChannelError::new);
        }
        let answer = if self.was_asked.swap(true, Ordering::Relaxed) { Some(self.later) } else { self.first };
        match answer {
            Some(code) => Ok(Status::new(code, "failed").into_http()),
            None => pending().await,
        }
    }
}

/// A server whose machine fails at the first commit, so that later connections hang.
#[derive(Debug)]
struct Vanishing(FailedCommits);

impl Connector for Vanishing {
    fn connect(&self, address: &str) -> BoxFuture<'static, Result<Channel, String>> {
        if self.0.was_asked.load(Ordering::Relaxed) { Box::pin(pending()) } else { self.0.connect(address) }
    }
}

#[test]
fn at_the_deadline_only_a_commit_that_was_sent_has_an_unknown_outcome() {
    simulate(async {
        let machine = Machine::new("n1", &Arc::default()).found().await;
        let network = Arc::clone(&machine.network);
        let server = FailedCommits { network, first: None, later: Code::Unavailable, was_asked: Arc::default() };
        let options = MetadataOptions {
            connector: Arc::new(Vanishing(server)),
            addresses: vec!["n1".into()],
            // Ends before the timeouts of a connection and of an attempt.
            request_timeout: Duration::from_millis(300),
            ..Default::default()
        };
        let client = Metadata::connect(options).await.unwrap();
        let sent = client.commit(Txn::new().put("a", "{}")).await;
        assert!(matches!(sent, Err(CommitError::Unknown { .. })), "{sent:?}");
        let unsent = client.commit(Txn::new().put("a", "{}")).await;
        assert!(matches!(unsent, Err(CommitError::Unavailable { .. })), "{unsent:?}");
    });
}

#[test]
fn a_commit_that_a_server_may_have_executed_is_never_reported_as_failed() {
    simulate(async {
        let machine = Machine::new("n1", &Arc::default()).found().await;
        for first in [Some(Code::Unavailable), None] {
            for later in [Code::FailedPrecondition, Code::Unimplemented] {
                let network = Arc::clone(&machine.network);
                let connector = Arc::new(FailedCommits { network, first, later, was_asked: Arc::default() });
                let addresses = vec!["n1".into(), "n2".into()];
                let options = MetadataOptions { connector, addresses, ..Default::default() };
                let client = Metadata::connect(options).await.unwrap();
                let outcome = client.commit(Txn::new().put("a", "{}")).await;
                assert!(matches!(outcome, Err(CommitError::Unknown { .. })), "{first:?}, {later:?}: {outcome:?}");
            }
        }
    });
}
