//! The network service of the log. It passes incoming appends and calls to the log server, and incoming replies to the
//! sequencers of this node.

use std::sync::Arc;
use std::time::Duration;

use abide_log::{
    AppendOutcome, AppendReply, Incoming, IncomingCall, LocalLog as _, LogClient, LogTransport, ReadOutcome, ReadReply,
    ReadRequest, Refusal, decode_call, decode_message, encode_fence_reply, encode_read_reply, encode_replies,
    encode_store_chain_reply, encode_tail_reply, encode_trim_reply,
};
use abide_rpc::{Handler, Reply};
use abide_types::{Lsn, NodeId};
use bytes::Bytes;

use crate::request_check::{GrantedEpoch, RequestCheck};
use crate::server::LogServer;

/// The log service of one node. Register it for [`abide_rpc::Service::Log`].
pub struct LogService {
    client: Arc<LogClient>,
    server: Option<Arc<LogServer>>,
    check: RequestCheck,
}

/// Maximum wait of a read, regardless of the request.
const WAIT_MAX: Duration = Duration::from_secs(30);

impl LogService {
    /// Creates the service of a node. `server` is `None` on nodes without the role. Replies are
    /// sent through `transport`.
    pub fn new(client: Arc<LogClient>, server: Option<Arc<LogServer>>, transport: Arc<dyn LogTransport>) -> Arc<Self> {
        if let Some(server) = &server {
            server.answer_peers(Arc::new(move |node, replies| {
                // An unsent reply is equivalent to a lost one: the sequencer repeats the append.
                if let Err(error) = transport.send(node, encode_replies(replies)) {
                    tracing::debug!(%node, %error, "cannot reply to an append");
                }
            }));
        }
        let check = RequestCheck::default();
        Arc::new(Self { client, server, check })
    }

    /// From now on, rejects requests whose epoch is so far ahead of `granted` that the metadata plane cannot have
    /// granted it.
    pub fn check_epochs(&self, granted: GrantedEpoch) {
        self.check.compare_with(granted);
    }

    /// Processes a one-way message. Does not block.
    pub fn message(&self, from: NodeId, payload: Bytes) {
        let incoming = match decode_message(payload) {
            Ok(incoming) => incoming,
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(node = %from, error, "invalid log message");
                return;
            }
        };
        match (incoming, &self.server) {
            (Incoming::Replies(replies), _) => {
                for reply in replies {
                    self.client.deliver(from, reply);
                }
            }
            (Incoming::Append(request), Some(server)) => match self.check.append(&request) {
                Ok(()) => server.append_of(from, request),
                Err(error) => tracing::warn!(node = %from, %error, "rejected an append"),
            },
            (Incoming::CorruptAppend { partition, epoch }, Some(server)) => {
                tracing::error!(%partition, node = %from, "records were corrupted in transit");
                let reply = AppendReply {
                    partition,
                    epoch,
                    storage: server.storage(),
                    is_full: server.is_full(),
                    outcome: AppendOutcome::Refused(Refusal::Corrupt),
                };
                server.answer(from, reply);
            }
            (_, None) => {
                tracing::debug!(node = %from, "received an append, but this node has no log server")
            }
        }
    }

    /// Processes a call and passes the response to `reply`. Does not block.
    pub fn call(&self, payload: Bytes, reply: impl FnOnce(Result<Bytes, String>) + Send + 'static) {
        let Some(server) = &self.server else {
            return reply(Err("this node is not a log server".to_owned()));
        };
        let call = match decode_call(payload) {
            Ok(call) => call,
            Err(error) => return reply(Err(error.to_string())),
        };
        let checked = match &call {
            IncomingCall::Fence(request) => self.check.epoch(request.partition, request.epoch),
            IncomingCall::StoreChain(partition, published) => self.check.epoch(*partition, published.chain.epoch()),
            IncomingCall::Trim(partition, trimmed) => {
                let committed = *server.subscribe(*partition).borrow();
                RequestCheck::trim(*partition, *trimmed, committed)
            }
            IncomingCall::Tail(_) | IncomingCall::Read(..) => Ok(()),
        };
        if let Err(error) = checked {
            tracing::warn!(%error, "rejected a request");
            return reply(Err(error.to_string()));
        }
        match call {
            IncomingCall::Fence(request) => {
                server.fence(request, Box::new(move |promise| reply(Ok(encode_fence_reply(&promise)))))
            }
            IncomingCall::Trim(partition, trimmed) => {
                server.trim(partition, trimmed, Box::new(move |point| reply(Ok(encode_trim_reply(point)))))
            }
            IncomingCall::StoreChain(partition, chain) => server.store_chain(
                partition,
                chain,
                Box::new(move |storage| reply(Ok(encode_store_chain_reply(storage)))),
            ),
            IncomingCall::Tail(partition) => {
                reply(Ok(encode_tail_reply(&server.tail(partition))));
            }
            IncomingCall::Read(request, wait_ms) => {
                let wait = Duration::from_millis(wait_ms.into());
                let server = server.clone();
                tokio::spawn(async move {
                    let found = read(server, request, wait.min(WAIT_MAX)).await;
                    let answer = found.ok_or_else(|| "the log server is shutting down".to_owned());
                    reply(answer.map(|found| encode_read_reply(request.from, &found)));
                });
            }
        }
    }
}

/// Reads records, and waits up to `wait` for the first one. Returns `None` if the process is shutting down.
async fn read(server: Arc<LogServer>, request: ReadRequest, wait: Duration) -> Option<ReadReply> {
    let mut commits = server.subscribe(request.partition);
    let until = abide_clock::now() + wait;
    loop {
        let seen: Lsn = *commits.borrow_and_update();
        let reply = match server.read_cached(&request) {
            Some(reply) => reply,
            None => server.clone().read(request).await?,
        };
        let nothing = matches!(&reply.outcome, ReadOutcome::Records { records, .. } if records.is_empty());
        // If records from `from` on are committed here but the reply is empty, they belong to another segment. Waiting
        // would not help: the caller must check the chain.
        let hopeless = request.from < seen;
        if !nothing || hopeless {
            return Some(reply);
        }
        match abide_clock::timeout_at(until, commits.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) | Err(_) => return Some(reply),
        }
    }
}

impl Handler for LogService {
    fn on_message(&self, from: NodeId, payload: Bytes) {
        self.message(from, payload);
    }

    fn on_call(&self, _from: NodeId, payload: Bytes, reply: Reply) {
        self.call(payload, move |answer| match answer {
            Ok(payload) => reply.send(payload),
            Err(reason) => reply.refuse(reason),
        });
    }
}
