//! The other replicas, which answer the reads of a repair.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_log::{BoxFuture, IncomingCall, LogTransport, decode_call, encode_read_reply};
use abide_rpc::{CallError, SendError};
use abide_types::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;

use super::server::Server;
use crate::LogServer;

/// The log servers within reach. One-way messages to them are lost.
#[derive(Default)]
pub struct Peers(Mutex<BTreeMap<NodeId, Arc<LogServer>>>);

impl Peers {
    pub fn connect(&self, node: u32, server: &Server) {
        self.0.lock().insert(NodeId(node), server.log.clone());
    }
}

impl LogTransport for Peers {
    fn send(&self, _: NodeId, _: Bytes) -> Result<(), SendError> {
        Err(SendError::Unreachable)
    }

    fn call(&self, to: NodeId, payload: Bytes, _: Duration) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let server = self.0.lock().get(&to).cloned().ok_or(CallError::Unreachable)?;
            let Ok(IncomingCall::Read(request, _)) = decode_call(payload) else {
                panic!("a repair only reads");
            };
            Ok(encode_read_reply(request.from, &server.read_blocking(&request)))
        })
    }

    fn connection(&self, to: NodeId) -> Option<u64> {
        self.0.lock().get(&to).map(|_| 1)
    }
}
